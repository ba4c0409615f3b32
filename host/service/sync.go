package service

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Synced endpoints have the same records as registered ones but no lease, so no host
// expires them, including a host of the first release.
const (
	sourcesIndex  = "sync"
	sourceSilence = time.Minute // before an alarm
	// replicaSilence is how long a source's active replica can be silent before another takes over.
	replicaSilence = 15 * time.Second
)

func sourceKey(source string) string                     { return "sync/" + source }
func syncedServicesIndex(source string) string           { return "sync/" + source + "/svc" }
func syncedEndpointsIndex(source, service string) string { return "sync/" + source + "/ep/" + service }

// Sync applies a validated request. Like a registration, it also works on a full store.
func (p *Plane) Sync(ctx context.Context, req *donav1.SyncEndpointsRequest) (reply *donav1.SyncEndpointsReply, err error) {
	err = p.store.Update(store.WithPriority(ctx, store.Critical), store.Soft, func(tx store.Tx) error {
		var previous statev1.SyncSource
		if _, err := stored.LoadDerived(tx, sourceKey(req.Source), &previous); err != nil {
			return err
		}
		if previous.Replica != req.Replica && sameGroup(previous.Replica, req.Replica) && tx.Now().Sub(time.UnixMilli(previous.SeenMs)) < replicaSilence {
			reply = &donav1.SyncEndpointsReply{Standby: true}
			return nil
		}
		conflicts, err := p.syncService(tx, req)
		if err != nil {
			return err
		}
		reply = &donav1.SyncEndpointsReply{PreviousSyncId: previous.SyncId, Conflicts: conflicts}
		if previous.SeenMs == 0 {
			if err := tx.IndexPut(sourcesIndex, req.Source, 0); err != nil {
				return err
			}
		}
		next := &statev1.SyncSource{SyncId: req.SyncId, SeenMs: tx.Now().UnixMilli(), Problems: req.Problems}
		if !req.Resign {
			next.Replica = req.Replica
		}
		return store.Save(tx, sourceKey(req.Source), next)
	})
	return reply, err
}

// sameGroup reports whether two replicas mirror the same registry. Otherwise neither is a
// standby, and both report the conflict.
func sameGroup(a, b string) bool {
	group, _, ok := strings.Cut(a, "/")
	return ok && strings.HasPrefix(b, group+"/")
}

func (p *Plane) syncService(tx store.Tx, req *donav1.SyncEndpointsRequest) (conflicts []string, err error) {
	if len(req.Put)+len(req.Remove) == 0 {
		return nil, nil
	}
	keys := []string{regions.Key, headKey(req.Service), weightsKey(req.Service), policyKey(req.Service), lastresort.Key(req.Service), templateKey(req.Service), connections.Key(req.Service)}
	for _, e := range req.Put {
		keys = append(keys, endpointKey(req.Service, e.Id), addressKey(e.Address))
	}
	for _, id := range req.Remove {
		keys = append(keys, endpointKey(req.Service, id))
	}
	records, err := tx.GetMany(keys...) // in one round trip
	if err != nil {
		return nil, err
	}
	if err := prefetchAddresses(tx, records[len(records)-len(req.Remove):]); err != nil {
		return nil, err
	}
	after, err := snapshotVersion(tx, req.Service)
	if err != nil {
		return nil, err
	}
	for _, e := range req.Put {
		if err := p.putSynced(tx, req.Source, req.Service, e, after); refusal.Is(err, refusal.AlreadyExists) {
			conflicts = append(conflicts, e.Id)
		} else if err != nil {
			return nil, err
		}
	}
	for _, id := range req.Remove {
		if err := p.removeSynced(tx, req.Source, req.Service, id); err != nil {
			return nil, err
		}
	}
	if len(req.Put) > len(conflicts) {
		return conflicts, tx.IndexPut(syncedServicesIndex(req.Source), req.Service, 0)
	}
	if left, err := tx.Scan(syncedEndpointsIndex(req.Source, req.Service), 0, 0, 1); err != nil || len(left) > 0 {
		return conflicts, err
	}
	return conflicts, tx.IndexDelete(syncedServicesIndex(req.Source), req.Service)
}

func (p *Plane) putSynced(tx store.Tx, source, service string, e *donav1.SyncedEndpoint, after uint64) error {
	beat := &donav1.EndpointHeartbeat{
		EndpointId: e.Id, Address: e.Address, Variant: e.Variant, Region: e.Region, Zone: e.Zone, Draining: e.Draining, Failed: e.Failed,
	}
	if err := p.putEndpoint(tx, &statev1.Lease{Scope: service, Id: e.Id}, nil, beat, origin{source, e.Stopped, after}); err != nil {
		return err
	}
	return tx.IndexPut(syncedEndpointsIndex(source, service), e.Id, 0)
}

func (p *Plane) removeSynced(tx store.Tx, source, service, id string) error {
	if err := tx.IndexDelete(syncedEndpointsIndex(source, service), id); err != nil {
		return err
	}
	var old statev1.EndpointState
	if _, damaged, err := stored.LoadOld(tx, endpointKey(service, id), &old); err != nil || old.Source != source && !damaged {
		return err
	}
	return p.Ended(tx, &statev1.Lease{Scope: service, Id: id}, session.Goodbye)
}

// SyncedServices lists the services in which a source has endpoints.
func (p *Plane) SyncedServices(tx store.ReadTx, source string) (services []string, err error) {
	entries, err := tx.Scan(syncedServicesIndex(source), 0, 0, 0)
	for _, e := range entries {
		services = append(services, e.Member)
	}
	return services, err
}

// SyncedEndpoints lists a source's endpoints of a service.
func (p *Plane) SyncedEndpoints(tx store.ReadTx, source, service string) ([]*donav1.SyncedEndpoint, error) {
	entries, err := tx.Scan(syncedEndpointsIndex(source, service), 0, 0, 0)
	if err != nil {
		return nil, err
	}
	if err := store.Fetch(tx, entries, func(id string) string { return endpointKey(service, id) }); err != nil {
		return nil, err
	}
	endpoints := make([]*donav1.SyncedEndpoint, len(entries))
	for i, entry := range entries {
		var state statev1.EndpointState
		if _, err := stored.LoadDerived(tx, endpointKey(service, entry.Member), &state); err != nil {
			return nil, err
		}
		if state.Source != source {
			state.Reset()
		}
		e := state.Endpoint
		endpoints[i] = &donav1.SyncedEndpoint{
			Id: entry.Member, Address: e.GetAddress(), Variant: e.GetVariant(), Region: e.GetRegion(), Zone: e.GetZone(),
			Draining: state.Draining && !state.Failed, Failed: state.Failed, Stopped: state.Stopped,
		}
	}
	return endpoints, nil
}

// SyncAlarms describes the problems of active sources, and silent sources that still
// have endpoints.
func (p *Plane) SyncAlarms(ctx context.Context) (alarms []string, err error) {
	err = p.store.View(ctx, func(tx store.ReadTx) error {
		alarms = nil
		sources, err := tx.Scan(sourcesIndex, 0, 0, 0)
		if err != nil {
			return err
		}
		for _, source := range sources {
			problems, err := p.sourceProblems(tx, source.Member)
			if err != nil {
				return err
			}
			for _, problem := range problems {
				alarms = append(alarms, fmt.Sprintf("controller %s: %s", source.Member, problem))
			}
		}
		return nil
	})
	return alarms, err
}

func (p *Plane) sourceProblems(tx store.ReadTx, source string) ([]string, error) {
	var state statev1.SyncSource
	if _, err := stored.LoadDerived(tx, sourceKey(source), &state); err != nil {
		return nil, err
	}
	seen := time.UnixMilli(state.SeenMs)
	if tx.Now().Sub(seen) < sourceSilence {
		return state.Problems, nil
	}
	if services, err := p.SyncedServices(tx, source); err != nil || len(services) == 0 {
		return nil, err
	}
	return []string{"no contact since " + seen.UTC().Format(time.RFC3339) + ", so its endpoints may be stale; restart it, or remove them with dona-kube purge"}, nil
}
