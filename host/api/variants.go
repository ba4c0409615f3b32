package api

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/polling"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// variantPoll is the interval at which changes are coalesced.
	variantPoll = 100 * time.Millisecond

	// lastStopKey is written only so that a stop has a write for the replicas to confirm.
	lastStopKey    = "stops/last"
	confirmTimeout = 5 * time.Second
)

// variantsServer serves dona.v1.Variants. While there are watchers, one goroutine reads each
// changed variant once for all of them.
type variantsServer struct {
	donav1.UnimplementedVariantsServer
	c *ControlPlane

	mu    sync.Mutex
	feeds map[variantKey]*variantFeed // nil unless poll is running
	joins chan struct{}               // one token: there is a new watcher
}

type variantKey struct{ service, variant string }

type variantFeed struct {
	last *donav1.VariantStatus // used only by poll
	read time.Time             // likewise

	// Guarded by variantsServer.mu.
	watchers int
	next     *variantUpdate
	joined   bool // a new watcher is waiting for next
}

// variantUpdate is a node in a list of results. Its other fields are set before ready closes.
type variantUpdate struct {
	ready  chan struct{}
	status *donav1.VariantStatus
	err    error
	next   *variantUpdate
}

func (s *variantsServer) WatchVariant(req *donav1.WatchVariantRequest, stream donav1.Variants_WatchVariantServer) error {
	ctx := stream.Context()
	if err := cmp.Or(
		refusal.Check("service", limits.Service(req.Service)),
		refusal.Check("variant", limits.Name(req.Variant)),
		authz.FromContext(ctx).CheckName(identity.Service, "service", req.Service),
	); err != nil {
		return err
	}
	update, leave := s.join(variantKey{req.Service, req.Variant})
	defer leave()
	for sent := (*donav1.VariantStatus)(nil); ; update = update.next {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.c.Stopping:
			return errStopping
		case <-update.ready:
		}
		if update.err != nil {
			return update.err
		}
		if update.status != sent {
			if err := stream.Send(update.status); err != nil {
				return err
			}
		}
		sent = update.status
	}
}

// join returns an update that is read after the call, because an earlier one could tell an
// instance to stop although its variant is required again.
func (s *variantsServer) join(key variantKey) (first *variantUpdate, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.feeds == nil {
		s.feeds = map[variantKey]*variantFeed{}
		s.joins = make(chan struct{}, 1)
		go s.poll(s.joins)
	}
	select {
	case s.joins <- struct{}{}:
	default:
	}
	f := cmp.Or(s.feeds[key], &variantFeed{next: &variantUpdate{ready: make(chan struct{})}})
	s.feeds[key], f.watchers, f.joined = f, f.watchers+1, true
	return f.next, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if f.watchers--; f.watchers == 0 {
			delete(s.feeds, key)
		}
	}
}

// poll returns when no watcher is left.
func (s *variantsServer) poll(joins <-chan struct{}) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	changes := store.WatchKeys(ctx, s.c.Store, "svc/", func(key string) (string, bool) {
		service, rest, _ := strings.Cut(strings.TrimPrefix(key, "svc/"), "/")
		return service, rest == "head" || rest == "rollout" || rest == "variants" || rest == "template" || rest == "crashes"
	})
	pace := polling.Poller{Interval: variantPoll, Changes: s.c.Store.Watch(ctx, "svc/")}
	for {
		services, all := changes.Take()
		due, watched := s.due(services, all)
		if !watched {
			return
		}
		for key, f := range due {
			s.refresh(ctx, key, f)
		}
		if s.anyAwaitsStop() {
			pace.Wake()
		}
		select {
		case <-time.After(pace.Polled()):
			continue
		case <-pace.Resting():
		case <-joins:
		}
		time.Sleep(pace.Wake())
	}
}

// due returns the feeds that have a new watcher or whose service has changed.
func (s *variantsServer) due(changed []string, all bool) (due map[variantKey]*variantFeed, watched bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.feeds) == 0 {
		s.feeds = nil
		return nil, false
	}
	due = map[variantKey]*variantFeed{}
	for key, f := range s.feeds {
		recheck := f.joined || f.awaitsStop() && time.Since(f.read) >= time.Second
		if _, found := slices.BinarySearch(changed, key.service); found || all || recheck {
			due[key] = f
		}
	}
	return due, true
}

func (s *variantsServer) anyAwaitsStop() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.feeds {
		if f.awaitsStop() {
			return true
		}
	}
	return false
}

// awaitsStop reports whether a variant's stop is blocked, so that it must be polled. The evidence
// for a stop, such as call statistics, changes without a notification.
func (f *variantFeed) awaitsStop() bool {
	state := f.last.GetState()
	return (state == donav1.VariantStatus_STATE_RETIRED || state == donav1.VariantStatus_STATE_QUARANTINED) && !f.last.Stop
}

// refresh reads a variant, and wakes its watchers if it has changed or one of them is new.
func (s *variantsServer) refresh(ctx context.Context, key variantKey, f *variantFeed) {
	update := s.claim(f, true)
	f.read = time.Now()
	var status *donav1.VariantStatus
	err := s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		status, err = s.c.Rollouts.VariantStatus(tx, key.service, key.variant)
		return err
	})
	alreadyTold := update == nil && f.last.GetStop() // no watcher is new
	if err == nil && status.Stop && !alreadyTold {
		status = s.confirmStop(ctx, key, status)
	}
	if err == nil && proto.Equal(status, f.last) {
		status = f.last
	} else if update == nil {
		update = s.claim(f, false) // nil if a watcher has just joined: the next poll reads again
	}
	if update != nil {
		update.status, update.err, f.last = status, err, status
		close(update.ready)
	}
}

// confirmStop decides about a stop again in a durable transaction. Replication is ordered, so
// its success proves that a failover cannot undo anything that it read.
func (s *variantsServer) confirmStop(ctx context.Context, key variantKey, unconfirmed *donav1.VariantStatus) *donav1.VariantStatus {
	ctx, cancel := context.WithTimeout(store.WithPriority(ctx, store.Critical), confirmTimeout)
	defer cancel()
	var confirmed *donav1.VariantStatus
	err := s.c.Store.Update(ctx, store.Hard, func(tx store.Tx) (err error) {
		confirmed, err = s.c.Rollouts.VariantStatus(tx, key.service, key.variant)
		if err != nil || !confirmed.Stop {
			return err
		}
		return store.Save(tx, lastStopKey, timestamppb.New(tx.Now()))
	})
	if err == nil {
		return confirmed
	}
	unconfirmed.Stop = false
	unconfirmed.Reason += "; not stopped yet: the store has not confirmed the decision"
	return unconfirmed
}

// claim takes a feed's next update if f.joined has the given value, and otherwise returns nil.
func (s *variantsServer) claim(f *variantFeed, joined bool) *variantUpdate {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.joined != joined {
		return nil
	}
	update := f.next
	update.next = &variantUpdate{ready: make(chan struct{})}
	f.next, f.joined = update.next, false
	return update
}
