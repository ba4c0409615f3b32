package failover

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Change is this package's part in one policy request. Call Check before the transaction. In that,
// store the policy, and then call Begin, apply the connection rules and call Finish.
type Change struct {
	controller *Controller
	actor      string
	req        *donav1.SetServicePolicyRequest
	checks     map[string]check // by endpoint ID; nil before Check
}

// Change starts a request.
func (c *Controller) Change(actor string, req *donav1.SetServicePolicyRequest) *Change {
	return &Change{controller: c, actor: actor, req: req}
}

func (c *Change) setsProbe() bool { return c.req.Probe != "" || c.req.ProbeConfig != nil }

// Applies reports whether the request has a setting that may require a check.
func (c *Change) Applies() bool {
	return c.req.Primary != "" || c.req.PrimaryByProbe != nil || c.setsProbe()
}

// verifies reports whether the request makes the primaries follow a probe that they do not follow yet.
func (c *Change) verifies(s *scene) bool {
	if c.req.PrimaryByProbe != nil {
		return *c.req.PrimaryByProbe && !s.follows()
	}
	return c.setsProbe() && s.rule.GetByProbe() && !s.follows()
}

// Check runs the checks that the request requires, with the probe that applies after it.
func (c *Change) Check(ctx context.Context, probe func(store.ReadTx) (healthcheck.Scope, error)) error {
	var s *scene
	err := c.controller.Store.View(ctx, func(tx store.ReadTx) (err error) {
		s, err = c.controller.load(tx, c.req.Service)
		if err == nil && s.rule != nil {
			s.how, err = probe(tx)
		}
		return err
	})
	if err != nil || s.how.Probe == "" {
		return corruption.Ignore(err) // the request may repair the record
	}
	c.checks = map[string]check{}
	var mu sync.Mutex
	var running sync.WaitGroup
	for _, t := range s.targets {
		if t.ID != c.req.Primary && !c.verifies(s) {
			continue
		}
		running.Go(func() {
			done := c.controller.check(ctx, s, t)
			mu.Lock()
			defer mu.Unlock()
			c.checks[t.ID] = done
		})
	}
	running.Wait()
	return ctx.Err()
}

func (c *Controller) check(ctx context.Context, s *scene, t healthcheck.Target) check {
	return check{c.Checker.Check(ctx, s.service, s.how, t), t, s.how.Digest()}
}

// fresh returns the check of an endpoint, unless its probe or address has changed since.
func (c *Change) fresh(s *scene, t healthcheck.Target) (check, bool) {
	done, found := c.checks[t.ID]
	sameSubject := done.target.Address == t.Address && bytes.Equal(done.probe, s.how.Digest())
	return done, found && sameSubject
}

func rejection(field, format string, args ...any) error {
	return &refusal.Error{Kind: refusal.Precondition, Field: field, Text: fmt.Sprintf(format, args...)}
}

// withHint adds the likely reason why a probe fails.
func (s *scene) withHint(text string) string {
	if hint := s.portHint(); hint != "" {
		return text + "; " + hint
	}
	return text
}

// Begin stops following the probe if the request says so, and evaluates the target of a switch.
func (c *Change) Begin(tx store.Tx) error {
	if c.req.PrimaryByProbe != nil && !*c.req.PrimaryByProbe {
		if err := c.controller.Connections.Edit(tx, c.req.Service).SetByProbe(c.actor, nil); err != nil {
			return err
		}
	}
	if c.req.Primary == "" {
		return nil
	}
	s, err := c.controller.load(tx, c.req.Service)
	if err != nil {
		return err
	}
	t, _ := s.target(c.req.Primary)
	done, checked := c.fresh(s, t)
	switch {
	case !checked: // it has no probe, or the switch rejects it
		return nil
	case done.Passed():
		return c.admit(tx, s, done)
	}
	text := fmt.Sprintf("is %s, which does not pass the probe %s now: %s", limits.Quote(t.ID), s.how.Probe, done)
	if s.follows() {
		return rejection("primary", "%s; promote it in the database first, or have an admin add --primary-by-probe=false", text)
	}
	outside, err := healthcheck.CheckedOutside(tx, s.how)
	if err != nil {
		return err
	}
	// A broken plugin, or a network that only external checkers reach, must not prevent a switch.
	undecided := !done.Failed() || outside && !responded(done.Result)
	if undecided && !t.Out {
		return nil
	}
	return rejection("primary", "%s; to switch without a check, remove the probe with --probe none", s.withHint(text))
}

// admit makes an endpoint that has passed eligible, whatever earlier checks have found.
func (c *Change) admit(tx store.Tx, s *scene, done check) error {
	t := done.target
	if err := c.controller.Services.SetOut(tx, s.service, t.ID, t.RegisteredMs, false); err != nil {
		return err
	}
	if !s.follows() {
		return healthcheck.Restore(tx, c.controller.Plane, s.service, t, done.Result)
	}
	e, err := s.evidence(tx)
	if err != nil {
		return err
	}
	e.add(tx, done)
	for id, found := range e.record.Endpoints {
		if e.passes(id) { // the operator has decided against the others
			found.WasReplica = false
		}
	}
	return e.save(tx)
}

// Finish makes the primaries follow the probe, if exactly they have passed it.
func (c *Change) Finish(tx store.Tx) error {
	if !c.setsProbe() && !c.req.GetPrimaryByProbe() {
		return nil
	}
	s, err := c.controller.load(tx, c.req.Service)
	if !c.req.GetPrimaryByProbe() && s.rule == nil {
		return corruption.Ignore(err)
	}
	if err != nil || !c.verifies(s) {
		return err
	}
	if err := cmp.Or(c.checkSettings(s), c.verify(s)); err != nil {
		return err
	}
	if err := tx.Delete(evidenceKey(s.service)); err != nil {
		return err
	}
	e, err := s.evidence(tx)
	if err != nil {
		return err
	}
	for _, t := range s.targets {
		done := c.checks[t.ID]
		e.add(tx, done)
		e.record.Endpoints[t.ID].WasReplica = !done.Passed() && responded(done.Result)
		if err := c.controller.Services.SetOut(tx, s.service, t.ID, t.RegisteredMs, false); err != nil {
			return err
		}
	}
	if err := e.save(tx); err != nil {
		return err
	}
	return c.controller.Connections.Edit(tx, s.service).SetByProbe(c.actor, s.how.Digest())
}

// field names the setting that requires a verification.
func (c *Change) field() string {
	if c.req.GetPrimaryByProbe() {
		return "primary_by_probe"
	}
	return "probe"
}

func (c *Change) checkSettings(s *scene) error {
	switch {
	case s.rule == nil:
		return rejection(c.field(), "requires a TCP service, but %s has no endpoint with --tcp", s.service)
	case s.rule.Balanced:
		return rejection(c.field(), "cannot be set, because %s is balanced and has no primary; first run dona policy set %[1]s --strategy default", s.service)
	case s.how.Probe == "" && c.req.GetPrimaryByProbe():
		return rejection(c.field(), "requires a probe that only a primary passes; add --probe")
	case s.how.Probe == "":
		return rejection(c.field(), "cannot be removed while the primary of %s follows it; run dona policy set %[1]s --probe none --primary-by-probe=false", s.service)
	case c.checks == nil:
		return rejection(c.field(), "selects the primary of %s, so a change requires a check of its endpoints; make it with dona policy set", s.service)
	case len(s.rule.Primaries) == 0:
		return rejection(c.field(), "requires a primary, but %s has none; add --primary ENDPOINT", s.service)
	}
	return nil
}

// verify rejects a probe unless exactly the primaries pass it. A liveness probe would select a replica.
func (c *Change) verify(s *scene) error {
	reject := func(format string, args ...any) error {
		return rejection(c.field(), "requires that exactly the present primaries pass the probe, but %s", s.withHint(fmt.Sprintf(format, args...)))
	}
	for _, primary := range s.rule.GetPrimaries() {
		if t, found := s.target(primary.Id); !found || t.Region != primary.Region {
			return reject("the primary %s is not running", primary.Id)
		}
	}
	var others []string
	for _, t := range s.targets {
		done, checked := c.fresh(s, t)
		isPrimary := connections.IsPrimary(s.rule, &donav1.Endpoint{Id: t.ID, Region: t.Region})
		switch {
		case !checked:
			return reject("the probe or the endpoint %s has changed during the check; try again", t.ID)
		case isPrimary && !done.Passed():
			return reject("the primary %s does not: %s", t.ID, done)
		case !isPrimary && done.Passed():
			others = append(others, t.ID)
		case !isPrimary && !done.Failed():
			return reject("%s could not be checked: %s", t.ID, done)
		}
	}
	if len(others) > 0 {
		return reject("other endpoints pass too (%s); use a probe that fails on a replica", stored.Abridge(others))
	}
	return nil
}
