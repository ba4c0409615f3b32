// Package publish mirrors a source of endpoints to the hosts, for dona-kube. It sends only
// differences, and reads the hosts' copy again whenever its own record of that may be wrong.
package publish

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	heartbeat      = 5 * time.Second
	resyncInterval = 10 * time.Minute
	retryDelay     = time.Second
	// settle combines related events, such as a pod's move between two slices.
	settle = 100 * time.Millisecond
	// contested is the number of consecutive heartbeats with foreign writes that is reported.
	contested = 3
)

// A Key identifies an endpoint.
type Key struct{ Service, ID string }

// A Source knows which endpoints should exist.
type Source interface {
	// Current reports whether the source is complete and up to date.
	Current() bool
	// Changed receives a value when there are changes to take.
	Changed() <-chan struct{}
	// TakeChanges returns the keys that changed since the last call, plus all others if requested.
	TakeChanges(all bool) []Key
	// Endpoint returns the desired state, given the hosts' copy. nil means absent in both.
	Endpoint(key Key, published *donav1.SyncedEndpoint) *donav1.SyncedEndpoint
	// Problems lists what needs an operator's attention, most important first.
	Problems() []string
}

// A Publisher syncs the endpoints of one source. Only Ready and SyncVariants may be called
// concurrently.
type Publisher struct {
	Name  string
	Hosts []donav1.EndpointSyncClient
	Log   *slog.Logger
	// Replica, as GROUP/ID, lets the hosts elect one of several publishers. Optional.
	Replica string

	host      int                            // index of the one in use
	published map[Key]*donav1.SyncedEndpoint // nil if unknown
	listed    time.Time                      // when published was read
	rejected  map[Key]string                 // with the reason; retried on each heartbeat
	syncID    uint64                         // of the last call
	diverged  bool                           // the store's last call was not ours
	conflicts int                            // consecutive heartbeats that found it diverged
	problems  []string
	resign    bool // the source is not current, so another replica should take over
	ready     atomic.Bool
	active    atomic.Pointer[donav1.EndpointSyncClient] // nil unless this replica is syncing
}

// Ready reports whether the source is current and the last sync succeeded or was left
// to another replica.
func (p *Publisher) Ready() bool { return p.ready.Load() }

// Run syncs until ctx ends. Stopping removes nothing.
func (p *Publisher) Run(ctx context.Context, source Source) {
	tick := time.NewTicker(heartbeat)
	defer tick.Stop()
	for beat := true; ctx.Err() == nil; {
		err := p.step(ctx, source, beat)
		syncing := err == nil && p.published != nil && source.Current()
		p.ready.Store(syncing || errors.Is(err, errStandby) && source.Current())
		if syncing {
			p.active.Store(&p.Hosts[p.host])
		} else {
			p.active.Store(nil)
		}
		if errors.Is(err, errStandby) {
			p.published, p.syncID, p.conflicts, beat = nil, 0, 0, true
			source.TakeChanges(false) // a takeover compares all endpoints
			_ = backoff.Sleep(ctx, retryDelay)
			continue
		}
		if err != nil && ctx.Err() == nil {
			p.Log.Warn("cannot sync endpoints; retrying", "error", err)
			p.host = (p.host + 1) % len(p.Hosts)
			p.published, p.syncID, beat = nil, 0, true // the call may have taken effect
			_ = backoff.Sleep(ctx, retryDelay)
			continue
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
			beat = true
		case <-source.Changed():
			beat = false
			_ = backoff.Sleep(ctx, settle)
		}
	}
	if p.resign = p.Replica != ""; p.resign {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), retryDelay)
		defer cancel()
		_, _ = p.call(ctx, new(donav1.SyncEndpointsRequest)) // otherwise the takeover is only later
	}
}

func (p *Publisher) step(ctx context.Context, source Source, beat bool) error {
	var recheck []Key
	p.resign = p.Replica != "" && !source.Current()
	if beat {
		if err := p.heartbeat(ctx, source); err != nil {
			return err
		}
		recheck = slices.Collect(maps.Keys(p.rejected))
	}
	resync := p.published == nil
	if resync {
		if !source.Current() { // the hosts may know more than the source
			return nil
		}
		if err := p.list(ctx); err != nil {
			return err
		}
		p.Log.Info("comparing all endpoints", "published", len(p.published))
		recheck = slices.Collect(maps.Keys(p.published))
	}
	return p.publish(ctx, append(source.TakeChanges(resync), recheck...), source.Endpoint)
}

// heartbeat reports the problems, and discards published if it is due for a check.
func (p *Publisher) heartbeat(ctx context.Context, source Source) error {
	var own []string
	if p.conflicts >= contested {
		own = append(own, "another process syncs under this name; run one controller per cluster, each with its own identity")
	}
	p.setProblems(slices.Concat(own, p.rejections(), source.Problems()))
	if _, err := p.call(ctx, new(donav1.SyncEndpointsRequest)); err != nil {
		return err
	}
	if p.diverged || time.Since(p.listed) > resyncInterval && source.Current() {
		p.published = nil
	}
	if p.conflicts++; !p.diverged || p.resign {
		p.conflicts = 0
	}
	p.diverged = false
	return nil
}

func (p *Publisher) rejections() []string {
	return slices.Compact(slices.Sorted(maps.Values(p.rejected)))
}

// setProblems fits the problems to the hosts' limits and logs the new ones.
func (p *Publisher) setProblems(problems []string) {
	if shown := limits.SyncProblems - 1; len(problems) > limits.SyncProblems {
		problems = append(problems[:shown], fmt.Sprintf("%d more problems", len(problems)-shown))
	}
	for i, text := range problems {
		text = strings.ToValidUTF8(text[:min(len(text), limits.SyncProblemBytes)], "")
		problems[i] = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }), " ")
		if !slices.Contains(p.problems, problems[i]) {
			p.Log.Warn(problems[i])
		}
	}
	p.problems = problems
}

// Purge removes all endpoints of the source at the first host that responds, and returns
// their number. It first waits to see whether a controller is still syncing them.
func (p *Publisher) Purge(ctx context.Context) (removed int, err error) {
	for p.host = range p.Hosts {
		if err = p.list(ctx); err == nil {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	for _, wait := range []time.Duration{0, heartbeat * 3 / 2} {
		_ = backoff.Sleep(ctx, wait)
		if _, err := p.call(ctx, new(donav1.SyncEndpointsRequest)); err != nil {
			return 0, err
		}
	}
	if p.diverged {
		return 0, fmt.Errorf("controller %s is still running; stop it first", p.Name)
	}
	keys := slices.Collect(maps.Keys(p.published))
	err = p.publish(ctx, keys, func(Key, *donav1.SyncedEndpoint) *donav1.SyncedEndpoint { return nil })
	if err == nil && len(p.rejected) > 0 {
		err = fmt.Errorf("%d endpoints remain: %s", len(p.rejected), p.rejections()[0])
	}
	return len(keys) - len(p.published), err
}
