package service

import (
	"sync"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
)

// cacheTTL limits the age of cached values that can change without a new snapshot
// version, such as load and capacity.
const cacheTTL = 30 * time.Second

// cache holds an immutable value for each large service.
type cache[V any] struct{ values sync.Map }

func (c *cache[V]) get(service string) V {
	stored, _ := c.values.Load(service)
	value, _ := stored.(V)
	return value
}

func (c *cache[V]) put(service string, endpoints int, value V) {
	if endpoints < largeService {
		c.drop(service)
		return
	}
	c.values.Store(service, value)
}

func (c *cache[V]) drop(service string) { c.values.Delete(service) }

type endpointItem = item[*statev1.EndpointState]

// endpointList is a service's endpoints at one version.
type endpointList struct {
	version  uint64
	fullRead time.Time
	items    []*endpointItem
}

// endpointStates returns a service's readable endpoints, sorted by ID, for planning and
// health checks. The result is shared and must not be modified.
func (p *Plane) endpointStates(tx store.ReadTx, service string) ([]*endpointItem, error) {
	head, err := tx.Get(headKey(service))
	if err != nil {
		return nil, err
	}
	_, uncommitted := tx.(store.Tx)
	list := p.endpoints.get(service)
	if uncommitted || tx.Now().Sub(list.fullRead) >= cacheTTL {
		list = endpointList{fullRead: tx.Now()}
	}
	changes, err := changesSince(tx, service, list.version, head.Version)
	if err != nil {
		return nil, err
	}
	reader := itemReader[*statev1.EndpointState]{
		index: endpointIndex(service),
		key:   func(id string) string { return endpointKey(service, id) },
		decode: func(key string, rec store.Record, into *endpointItem) (bool, error) {
			into.message = new(statev1.EndpointState)
			return stored.Parse(key, rec.Value, into.message) == nil, nil // snapshots report corrupt records
		},
	}
	if list.items, err = reader.read(tx, list.items, changes); err != nil {
		return nil, err
	}
	if list.version = head.Version; !uncommitted {
		p.endpoints.put(service, len(list.items), list)
	}
	return list.items, nil
}
