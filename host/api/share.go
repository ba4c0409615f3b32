package api

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol"
)

// SetSharedService replaces or deletes a service's sharing rule.
func (s *ControlPlane) SetSharedService(ctx context.Context, req *donav1.SetSharedServiceRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.changeGuarded(ctx, req, func(p *service.Plane) error { return p.SetShared(ctx, actor(ctx), req) })
}

const sharingRetry = time.Second

// watches are the open watches of this host by service, so that those that lose
// their right can be ended. The zero value is ready.
type watches struct {
	mu   sync.Mutex
	open map[string]map[*watch]struct{}
}

// watch is an open stream that depends on a service's sharing rule: a caller's watch of the
// snapshots, or a server's watch of its callers.
type watch struct {
	service string

	// Of a caller.
	caller, region string
	end            context.CancelCauseFunc

	// Of a server. It has a token if the host may have read a newer rule.
	reread chan struct{}
}

// apply ends a caller's watch if the rule excludes it, or wakes a server's watch.
func (a *watch) apply(access sharing.Access) {
	if a.reread != nil {
		select {
		case a.reread <- struct{}{}:
		default:
		}
	} else if err := a.check(access); err != nil {
		a.end(err)
	}
}

// check returns why a rule excludes a caller's watch.
func (a *watch) check(access sharing.Access) error {
	if access.MayWatch(a.caller, a.region) {
		return nil
	}
	return &refusal.Error{Kind: refusal.Denied, Cause: protocol.NotShared, Text: access.Denial(a.caller, a.region)}
}

func (w *watches) add(a *watch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil {
		w.open = map[string]map[*watch]struct{}{}
	}
	if w.open[a.service] == nil {
		w.open[a.service] = map[*watch]struct{}{}
	}
	w.open[a.service][a] = struct{}{}
}

func (w *watches) remove(a *watch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.open[a.service], a)
	if len(w.open[a.service]) == 0 {
		delete(w.open, a.service)
	}
}

// list returns the open watches by service.
func (w *watches) list() map[string][]*watch {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := make(map[string][]*watch, len(w.open))
	for name, open := range w.open {
		all[name] = slices.Collect(maps.Keys(open))
	}
	return all
}

// admitWatch lets a caller in that may watch the service. The context that it
// returns ends when the caller loses that right; leave has to be called. It sets
// req.CallerService to the service or person on whose behalf the caller watches.
func (s *ControlPlane) admitWatch(ctx context.Context, req *donav1.WatchConfigRequest) (_ context.Context, leave func(), err error) {
	behalf, err := authz.FromContext(ctx).CallsAs("caller_service", req.CallerService)
	if err != nil {
		return nil, nil, err
	}
	req.CallerService = behalf
	ctx, end := context.WithCancelCause(ctx)
	a := &watch{service: req.Service, caller: behalf, region: req.CallerRegion, end: end}
	// Known before the look: a change after the look finds it.
	s.watches.add(a)
	leave = func() { s.watches.remove(a); end(nil) }
	access, _, err := s.readSharing(ctx, req.Service)
	if err == nil {
		err = a.check(access)
	}
	if refusal.Is(err, refusal.Denied) {
		s.Denials.NoteWatch(access, a.caller, a.region)
	}
	if err != nil {
		leave()
		return nil, nil, err
	}
	return ctx, leave, nil
}

// readSharing returns who may call a service. While the store is unavailable,
// it returns the rule that was read last, as stale.
func (s *ControlPlane) readSharing(ctx context.Context, name string) (access sharing.Access, stale bool, err error) {
	return s.sharings.read(ctx, s.Store, name, sharing.Load)
}

// shutOut is why a watch ended: for want of the right, or err.
func shutOut(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); refusal.Is(cause, refusal.Denied) {
		return cause
	}
	return err
}

// EndShutOut ends the watches of callers that lose their right to them, until ctx
// ends, and has servers' watches send the new rules. It returns nil, and retries a failed read.
func (s *ControlPlane) EndShutOut(ctx context.Context) error {
	notice := s.Store.Watch(ctx, sharing.Prefix)
	for {
		// A watch that opens after this list may be admitted by a newer rule than the one read below.
		watching := s.watches.list()
		rules := s.readWatchedRules(ctx)
		var retry <-chan time.Time
		if rules == nil {
			retry = time.After(sharingRetry)
		}
		for name, access := range rules {
			for _, a := range watching[name] {
				a.apply(access)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-retry:
		case _, open := <-notice:
			if !open {
				return nil
			}
		}
	}
}

// readWatchedRules updates the rules of the watched services, and returns their sharing rules. It
// returns nil if the store fails.
func (s *ControlPlane) readWatchedRules(ctx context.Context) (shared map[string]sharing.Access) {
	var ports map[string]connections.PortRules
	var revision uint64
	s.sharings.begin()
	s.ports.begin()
	if err := s.Store.View(ctx, func(tx store.ReadTx) error {
		revision = tx.Revision()
		// A watch that is not in these lists reads its rules at this revision or a later one.
		watched, served := s.watches.services(false), s.watches.services(true)
		_, sharingErr := tx.GetMany(sharing.Keys(watched...)...)
		if err := cmp.Or(sharingErr, service.FetchPortRules(tx, served)); err != nil {
			return err
		}
		shared, ports = readEach(tx, watched, sharing.Load), readEach(tx, served, s.Plane.Connections.PortRules)
		return nil
	}); err != nil {
		return nil
	}
	s.sharings.replace(maps.Clone(shared), revision)
	s.ports.replace(ports, revision)
	return shared
}

// services lists the watched services or, with servers, those that a server watches.
func (w *watches) services(servers bool) (names []string) {
	isServer := func(a *watch) bool { return a.reread != nil }
	for name, open := range w.list() {
		if !servers || slices.ContainsFunc(open, isServer) {
			names = append(names, name)
		}
	}
	return names
}
