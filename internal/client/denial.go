package client

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// isDenial reports whether a host has ended a watch by a sharing rule or a revocation. The status
// code does not show that: a load balancer's 403 has the same one.
func isDenial(err error) bool {
	cause := protocol.ReasonOf(err)
	return cause == protocol.NotShared || cause == protocol.Revoked
}

// accessError is a [*DeniedError] with the host's explanation as its text.
type accessError struct {
	denied *decide.DeniedError
	why    string
}

func (e *accessError) Error() string {
	return fmt.Sprintf("no access to service %s: %s", e.denied.Service, e.why)
}

func (e *accessError) Unwrap() error { return e.denied }

// deny drops the service's routes, in memory and on disk. Flags keep their last values, and the held
// snapshot remains the base for when access returns. Only the watch calls it.
func (s *Service) deny(err error) {
	why := status.Convert(err).Message()
	changed := s.setDenial(why)
	if changed {
		s.client.opts.Log.Warn("access denied; dropping the routes", "service", s.name, "reason", why)
	}
	if changed && s.held.snapshot != nil {
		s.dropRoutes()
	}
	s.tell()

	s.saving.Lock()
	defer s.saving.Unlock()
	s.unsaved.Store(nil)
	s.saved = nil
	dir := s.client.cache.dir()
	if dir == nil {
		return
	}
	denial, revocation := s.denialRecords()
	if protocol.ReasonOf(err) == protocol.Revoked {
		denial = revocation
	}
	if !changed && dir.Denies(denial) { // a file that has appeared since is another caller's
		return
	}
	if err := errors.Join(dir.Deny(denial), dir.Remove(s.name)); err != nil {
		s.client.opts.Log.Error("failed to drop the routes from the disk cache", "service", s.name, "error", err)
	}
}

// setDenial reports whether the caller had access until now.
func (s *Service) setDenial(why string) bool {
	var err error = &accessError{denied: &decide.DeniedError{Service: s.name}, why: why}
	s.calls.SetDenied(true)
	return s.denial.Swap(&err) == nil
}

func (s *Service) dropRoutes() {
	held := s.held.snapshot.Config()
	config := &donav1.ConfigSnapshot{Service: s.name, Version: held.GetVersion(), Flags: held.GetFlags()}
	program, err := s.compile(config)
	if err != nil {
		config.Flags = nil
		program, _ = s.compile(config) // a snapshot without content is valid
	}
	s.calls.Returns.Update(program)
	s.routeBy(config, &state{program: program, stale: true})
}

// admit ends a denial, once the held snapshot is in use again. Only the watch calls it.
func (s *Service) admit() {
	if s.denial.Swap(nil) != nil {
		s.calls.SetDenied(false)
		s.client.opts.Log.Info("access restored", "service", s.name)
		s.saveSoon()
	}
}

// explainDenial replaces the error of a decision without routes.
func (s *Service) explainDenial(res *decide.Result, d *decide.Decision) {
	if res.Err == nil || errors.Is(res.Err, bucket.ErrUnit) {
		return
	}
	if denial := s.denial.Load(); denial != nil {
		res.Kind, res.Err, d.Kind = decide.KindDenied, *denial, decide.KindDenied
	}
}

// denialRecords returns what the disk cache has if the service is not shared, or the caller is revoked.
func (s *Service) denialRecords() (notShared, revoked cache.Denial) {
	o := s.client.opts
	if o.Identity != nil {
		id, _ := ownID(o.Identity) // without one, the caller shares the records of those that have no identity
		revoked.Caller = id.String()
	}
	return cache.Denial{Caller: fmt.Sprintf("%q %q %q", revoked.Caller, o.CallerService, o.CallerRegion), Service: s.name}, revoked
}
