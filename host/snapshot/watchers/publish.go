package watchers

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	publishInterval = 500 * time.Millisecond
	// recheckInterval is how often a service with missing callers is read for their return.
	recheckInterval = 2 * time.Second
	stopTimeout     = time.Second
	servicesPerTx   = 16
)

// Run keeps this host's groups in the store up to date. It returns nil when ctx is done.
func (r *Roster) Run(ctx context.Context) error {
	weights := store.WatchKeys(ctx, r.store, "svc/", func(key string) (string, bool) {
		return strings.CutSuffix(strings.TrimPrefix(key, "svc/"), "/weights")
	})
	publish := time.NewTicker(publishInterval)
	defer publish.Stop()
	recheck := time.NewTicker(recheckInterval)
	defer recheck.Stop()
	unsettled := map[string]bool{}
	first := r.store.Info().First
	for {
		select {
		case <-ctx.Done():
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
			defer cancel()
			r.publish(ctx, r.takeChanged(nil, true), true)
			return nil
		case <-recheck.C:
			r.markChanged(slices.Collect(maps.Keys(unsettled)))
			clear(unsettled)
		case <-publish.C:
			services, all := weights.Take()
			previous := first
			first = r.store.Info().First
			for _, service := range r.publish(ctx, r.takeChanged(services, all || first != previous), false) {
				unsettled[service] = true
			}
		}
	}
}

func (r *Roster) markChanged(services []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, service := range services {
		r.changed[service] = true
	}
}

// takeChanged returns the services to publish: those whose callers have changed, and those
// with callers whose weights have.
func (r *Roster) takeChanged(newWeights []string, all bool) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if all {
		newWeights = slices.Collect(maps.Keys(r.services))
	}
	for _, service := range newWeights {
		if r.services[service] != nil {
			r.changed[service] = true
		}
	}
	services := slices.Sorted(maps.Keys(r.changed))
	clear(r.changed)
	return services
}

// publish writes the records of services. It returns those that must be written again later,
// because a write failed or because they have missing callers.
func (r *Roster) publish(ctx context.Context, services []string, stopping bool) (unsettled []string) {
	done := 0
	for batch := range slices.Chunk(services, servicesPerTx) {
		results := make([]census, len(batch))
		err := r.store.Update(ctx, store.Soft, func(tx store.Tx) error {
			errs := make([]error, len(batch)) // continuing after a cache miss lets a remote store batch the reads
			for i, service := range batch {
				results[i], errs[i] = r.write(tx, service, stopping)
			}
			return cmp.Or(errs...)
		})
		if err != nil {
			r.noteFailure(err)
			r.markChanged(services[done:]) // the store has its own alarm
			return unsettled
		}
		for i, service := range batch {
			if r.forgetSettled(service, results[i]) {
				unsettled = append(unsettled, service)
			}
		}
		done += len(batch)
	}
	return unsettled
}

// noteFailure restarts every wait while callers cannot open a watch for lack of a store.
func (r *Roster) noteFailure(err error) {
	if errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrForeign) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.availableAt = time.Now()
	}
}

// write replaces this process's groups, and removes the missing callers that need no further wait.
func (r *Roster) write(tx store.Tx, service string, stopping bool) (census, error) {
	exists, existsErr := r.plane.Exists(tx, service)
	if errors.Is(existsErr, store.ErrDamaged) {
		existsErr = nil
	}
	c, err := r.census(tx, service)
	if err := cmp.Or(existsErr, err); err != nil || !exists {
		return c, err
	}
	next := new(statev1.Watchers)
	for _, g := range c.groups {
		kept := proto.CloneOf(g.WatcherGroup)
		if g.own && stopping && !g.ReportsOnly {
			kept.Missing = g.Missing && !g.justEnded(tx.Now())
			kept.SinceMs = cmp.Or(kept.SinceMs, tx.Now().UnixMilli())
		}
		if g.own || !g.running {
			kept.Clients = slices.DeleteFunc(kept.Clients, func(id uint32) bool { return c.settled(g, id) })
			kept.Listeners = listenersOf(kept.Clients, kept.Listeners)
		}
		if len(kept.Clients) > 0 {
			next.Groups = append(next.Groups, kept)
		}
	}
	slices.SortStableFunc(next.Groups, func(a, b *statev1.WatcherGroup) int { return cmp.Compare(a.Process, b.Process) })
	switch {
	case proto.Equal(next, c.stored):
		return c, nil
	case len(next.Groups) == 0:
		return c, Delete(tx, service)
	}
	return c, store.Save(tx, key(service), next)
}

// justEnded reports whether a stopping host may have ended a missing group's watches itself.
// Such callers are recorded as connected, so that the wait for them starts when a host is back.
func (g group) justEnded(now time.Time) bool {
	return now.Sub(sinceOf(g.WatcherGroup)) <= 3*stopTimeout
}

// settled reports whether a missing caller has returned, was replaced or has been waited for long enough.
func (c census) settled(g group, id uint32) bool {
	if g.connected {
		return false
	}
	if g.ReportsOnly {
		return g.expired
	}
	return g.expired || c.replaced(g, id) || c.has(id, func(other group) bool { return other.connected })
}

// forgetSettled forgets this host's settled callers, and reports whether any caller is missing.
func (r *Roster) forgetSettled(service string, c census) (missing bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range c.groups {
		missing = missing || !g.connected
		if !g.own || g.connected {
			continue
		}
		for _, id := range g.Clients {
			caller := r.services[service][id]
			stillMissing := caller != nil && caller.watches == 0
			if stillMissing && c.settled(g, id) {
				r.forget(service, id)
			}
		}
	}
	return missing
}
