package publish

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const callTimeout = 10 * time.Second

var errStandby = errors.New("another replica is active")

// change replaces an endpoint, or removes it if next is nil.
type change struct {
	Key
	next *donav1.SyncedEndpoint
}

// publish sends the differences at keys. Arrivals go first, so that a service is never
// empty in between, and separately, so that a full service still accepts departures.
func (p *Publisher) publish(ctx context.Context, keys []Key, desired func(Key, *donav1.SyncedEndpoint) *donav1.SyncedEndpoint) error {
	arrivals, departures, seen := map[string][]change{}, map[string][]change{}, map[Key]bool{}
	for _, key := range keys {
		if seen[key] {
			continue
		}
		seen[key] = true
		delete(p.rejected, key)
		switch next := desired(key, p.published[key]); {
		case proto.Equal(next, p.published[key]):
		case next == nil || next.Draining || next.Failed:
			departures[key.Service] = append(departures[key.Service], change{key, next})
		default:
			arrivals[key.Service] = append(arrivals[key.Service], change{key, next})
		}
	}
	for _, byService := range []map[string][]change{arrivals, departures} {
		for service, changes := range byService {
			for batch := range slices.Chunk(changes, limits.SyncChanges) {
				if err := p.send(ctx, service, batch); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// send returns only errors that are not specific to the service.
func (p *Publisher) send(ctx context.Context, service string, batch []change) error {
	req := &donav1.SyncEndpointsRequest{Service: service}
	for _, c := range batch {
		if c.next == nil {
			req.Remove = append(req.Remove, c.ID)
		} else {
			req.Put = append(req.Put, c.next)
		}
	}
	reply, err := p.call(ctx, req)
	switch status.Code(err) {
	case codes.OK, codes.InvalidArgument, codes.ResourceExhausted, codes.FailedPrecondition, codes.DataLoss, codes.Internal:
	default:
		return err
	}
	for _, c := range batch {
		switch {
		case err != nil:
			p.rejected[c.Key] = fmt.Sprintf("service %s: the host rejected a change: %s", service, status.Convert(err).Message())
		case slices.Contains(reply.Conflicts, c.ID):
			p.rejected[c.Key] = fmt.Sprintf("service %s: pods are skipped, because a workload or another controller registered their UIDs", service)
		case c.next == nil:
			delete(p.published, c.Key)
		default:
			p.published[c.Key] = c.next
		}
	}
	return nil
}

func (p *Publisher) call(ctx context.Context, req *donav1.SyncEndpointsRequest) (*donav1.SyncEndpointsReply, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	req.Source, req.Problems, req.SyncId = p.Name, p.problems, rand.Uint64()|1
	req.Replica, req.Resign = p.Replica, p.resign
	reply, err := p.Hosts[p.host].SyncEndpoints(ctx, req)
	if reply.GetStandby() {
		return nil, errStandby
	}
	if err == nil {
		p.diverged = p.diverged || p.syncID != 0 && reply.PreviousSyncId != p.syncID
		p.syncID = req.SyncId
	}
	return reply, err
}

// SyncVariants calls the host in use. It returns nil without an error if this replica is
// not syncing, because it is a standby or has no host.
func (p *Publisher) SyncVariants(ctx context.Context, req *donav1.SyncVariantsRequest) (*donav1.VariantStatus, error) {
	host := p.active.Load()
	if host == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	req = proto.CloneOf(req)
	req.Source = p.Name
	return (*host).SyncVariants(ctx, req)
}

// list reads the hosts' copy into published.
func (p *Publisher) list(ctx context.Context) error {
	get := func(service string, more []string) (*donav1.ListSyncedEndpointsReply, error) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return p.Hosts[p.host].ListSyncedEndpoints(ctx, &donav1.ListSyncedEndpointsRequest{Source: p.Name, Service: service, MoreServices: more})
	}
	all, err := get("", nil)
	if err != nil {
		return err
	}
	published := map[Key]*donav1.SyncedEndpoint{}
	for services := all.Services; len(services) > 0; {
		more := services[1:min(len(services), 1+limits.MoreItems)]
		reply, err := get(services[0], more)
		if err != nil {
			return err
		}
		replies := append([]*donav1.ListSyncedEndpointsReply{reply}, reply.More[:min(len(reply.More), len(more))]...)
		for i, r := range replies {
			for _, e := range r.Endpoints {
				published[Key{services[i], e.Id}] = e
			}
		}
		services = services[len(replies):]
	}
	p.published, p.listed, p.rejected = published, time.Now(), map[Key]string{}
	return nil
}
