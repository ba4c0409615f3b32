package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/denials"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const (
	ingressCoalesce = 100 * time.Millisecond // minimum time between two reads of the rules
	ingressRetry    = time.Second
	ingressKept     = time.Minute // how long the rules stay cached after a store outage has ended a watch
)

// SetIngress sets or deletes the rule of a host and path prefix.
func (s *ControlPlane) SetIngress(ctx context.Context, req *donav1.SetIngressRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.changeGuarded(ctx, req, func(p *service.Plane) error { return p.SetIngress(ctx, actor(ctx), req) })
}

// WatchIngress streams the rules. It hides those of the services that the caller may not watch.
func (s *ControlPlane) WatchIngress(req *donav1.WatchIngressRequest, stream donav1.ControlPlane_WatchIngressServer) error {
	ctx := stream.Context()
	caller := cmp.Or(req.CallerService, authz.FromContext(ctx).Service())
	if caller != "" {
		if err := refusal.Check("caller_service", limits.Service(caller)); err != nil {
			return err
		}
	}
	if err := refusal.Check("caller_region", limits.OptionalName(req.CallerRegion)); err != nil {
		return err
	}
	if err := authz.FromContext(ctx).CheckName(identity.Service, "caller_service", caller); err != nil {
		return err
	}
	proxy := callerledger.Client{Origin: originOf(ctx, req.CallerRegion), Kind: callerledger.Ingress, Service: caller}
	defer s.Presence.Join(proxy, "", 0)(true)
	feed := s.ingress.join(s.Store, s.Plane)
	defer func() {
		if errors.Is(context.Cause(ctx), admission.ErrStoreDown) {
			time.AfterFunc(ingressKept, s.ingress.leave)
		} else {
			s.ingress.leave()
		}
	}()
	var sent *donav1.IngressRules
	for {
		state := feed.Load()
		if state.err != nil {
			return state.err
		}
		visible := s.ingressRulesFor(state.groups, caller, req.CallerRegion)
		if state.loaded && (sent == nil || !proto.Equal(sent, visible)) {
			if err := stream.Send(visible); err != nil {
				return err
			}
			sent = visible
		}
		if err := s.awaitIngressChange(ctx, state, caller, req.CallerRegion); err != nil {
			return err
		}
	}
}

// awaitIngressChange meanwhile keeps the proxy in the status of the services whose routes are hidden
// within its own. It never watches those services, so nothing else would show it there.
func (s *ControlPlane) awaitIngressChange(ctx context.Context, state *ingressState, caller, region string) error {
	denied := service.HiddenWithinUsable(state.groups, caller, region)
	var repeat <-chan time.Time
	if len(denied) > 0 {
		repeat = time.Tick(denials.RepeatInterval)
	}
	for {
		for _, access := range denied {
			s.Denials.NoteHiddenRoute(access, caller, region)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.Stopping:
			return errStopping
		case <-state.replaced:
			return nil
		case <-repeat:
		}
	}
}

// ingressRulesFor hides the rules that a proxy may not use. Without them, it would send their
// requests to the service of a broader rule.
func (s *ControlPlane) ingressRulesFor(groups []service.IngressGroup, caller, region string) *donav1.IngressRules {
	var usable, hidden []*donav1.Ingress
	hide := func(rule *donav1.Ingress) {
		hidden = append(hidden, &donav1.Ingress{Service: ingressrule.Hidden, Host: rule.Host, PathPrefix: rule.PathPrefix})
	}
	for _, group := range groups {
		if group.Access.MayWatch(caller, region) {
			usable = append(usable, group.Rules...)
		} else {
			for _, rule := range group.Rules {
				hide(rule)
			}
		}
		for _, key := range group.Corrupt {
			if rule := s.keptIngress(key); rule != nil {
				hide(rule)
			}
		}
	}
	// The order by service would show which of them belong together.
	slices.SortFunc(hidden, func(a, b *donav1.Ingress) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.PathPrefix, b.PathPrefix))
	})
	return &donav1.IngressRules{Rules: append(usable, hidden...)}
}

// keptIngress returns this host's copy of a rule, or nil.
func (s *ControlPlane) keptIngress(key string) *donav1.Ingress {
	if s.KeptRules == nil {
		return nil
	}
	var record statev1.IngressState
	if kept := s.KeptRules(key); len(kept) == 0 || proto.Unmarshal(kept[0].Value, &record) != nil {
		return nil
	}
	return record.Ingress
}

// ingressState is one immutable result of reading the rules.
type ingressState struct {
	groups   []service.IngressGroup
	loaded   bool
	err      error // set only if no read has succeeded yet
	replaced chan struct{}
}

// ingressFeed reads the rules once for all watchers of this host, and only while
// there are any. The zero value is ready.
type ingressFeed struct {
	mu       sync.Mutex
	watchers int
	current  *atomic.Pointer[ingressState]
	stop     context.CancelFunc
}

func (f *ingressFeed) join(st store.Store, plane *service.Plane) *atomic.Pointer[ingressState] {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.watchers++; f.watchers == 1 {
		ctx, stop := context.WithCancel(context.Background())
		f.current, f.stop = &atomic.Pointer[ingressState]{}, stop
		f.current.Store(&ingressState{replaced: make(chan struct{})})
		go followIngress(ctx, st, plane, f.current)
	}
	return f.current
}

func (f *ingressFeed) leave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.watchers--; f.watchers == 0 {
		f.stop()
		f.current = nil
	}
}

// followIngress updates current until ctx ends or the store closes. The last rules
// stay in place while the store is unavailable.
func followIngress(ctx context.Context, st store.Store, plane *service.Plane, current *atomic.Pointer[ingressState]) {
	rules, shared := st.Watch(ctx, service.IngressPrefix), st.Watch(ctx, sharing.Prefix)
	for open := true; open; {
		next := &ingressState{replaced: make(chan struct{})}
		next.err = st.View(ctx, func(tx store.ReadTx) (err error) {
			next.groups, err = plane.AllIngresses(tx)
			return err
		})
		next.loaded = next.err == nil
		if next.loaded || !current.Load().loaded {
			close(current.Swap(next).replaced)
		}
		var retry <-chan time.Time
		if next.err != nil {
			retry = time.After(ingressRetry)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(ingressCoalesce):
		}
		select {
		case _, open = <-rules:
		case _, open = <-shared:
		case <-retry:
		}
	}
}
