package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/coverage"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The callers inside a boundary can use only its endpoints. While the canary has none there, they stay
// with stable, and the rollout waits before it takes stable's last share.

// nextTakesAll reports whether the next transition is the step to 100% or the promotion.
func (s State) nextTakesAll() bool {
	next := 0
	if s.inStep() {
		next = s.Step + 1
	}
	return next == len(s.Plan.Steps) || s.Plan.step(next).GetBasisPoints() == units.FullShare
}

func (s State) describeLacking(e Evidence) string {
	return fmt.Sprintf("%s has no endpoint in %s", s.Plan.Canary, coverage.Name(e.fleet.WithoutCanary))
}

// boundaryCheck reports whether the next transition is due, and waits for the canary to run in a boundary.
// Callers without mTLS hold it in the same way.
func (s State) boundaryCheck(e Evidence) (c Check, waits bool) {
	due := s.deferred == 0 && (!s.inStep() || s.timeLeft() == 0)
	incomplete := len(e.fleet.WithoutCanary)+len(e.fleet.WithoutMTLS) > 0 && e.Endpoints > 0
	if !due || !incomplete || !s.nextTakesAll() {
		return c, false
	}
	if len(e.fleet.WithoutCanary) == 0 {
		return s.mtlsCheck(e), true
	}
	awaited := "the step to 100%"
	if s.inStep() && s.last() {
		awaited = "the promotion"
	}
	c = Check{Name: verdict.BoundariesName, Provider: verdict.Provider, Bound: "an endpoint in each boundary that the service runs in"}
	return c.with(Missing, "%s, so %s waits%s", s.describeLacking(e), awaited, e.fleet.StartupNote()), true
}

// mtlsCheck names the callers that would lose their endpoints if the canary took all traffic.
func (s State) mtlsCheck(e Evidence) Check {
	const listed = 5
	callers := e.fleet.WithoutMTLS
	names := strings.Join(callers[:min(len(callers), listed)], ", ")
	if len(callers) > listed {
		names += fmt.Sprintf(" and %d more", len(callers)-listed)
	}
	c := Check{Name: verdict.MTLSName, Provider: verdict.Provider, Bound: "no connected caller without mTLS"}
	return c.with(Missing, "%s requires mTLS, which %s cannot use; give each an identity, stop it or its --join listener, or have an admin run dona policy set %s --plaintext=true",
		s.Plan.Canary, names, s.Plan.spec.GetService())
}

// awaitsBoundaries reports whether the next transition has to wait. If so, the progress deadline may
// have ended the rollout.
func (d *Decision) awaitsBoundaries(e Evidence, served time.Duration) bool {
	c, waits := d.Next.boundaryCheck(e)
	if waits {
		d.stall(e, served, c.Detail)
	}
	return waits
}

// putSplit writes the weights of a rollout, and returns them. A variant that it leaves behind stays on
// standby if a boundary depends on it.
func (c *Controller) putSplit(tx store.Tx, service string, s State) ([]*donav1.VariantWeight, error) {
	covered, err := coverage.Load(tx, c.o.Service, service)
	if err != nil {
		return nil, err
	}
	weights := covered.WithStandbys(split(s))
	if s.Phase == Superseded {
		weights[0].Standby = len(covered.Dependents(s.Plan.Canary, weights)) > 0
	}
	return weights, c.o.Service.PutWeights(tx, service, weights, s.ID)
}

// quarantineFallback completes the deferred rollback that a rollout had replaced, unless the final
// weights still require that variant for a boundary.
func (c *Controller) quarantineFallback(tx store.Tx, service string, s State, weights []*donav1.VariantWeight) error {
	if slices.ContainsFunc(weights, func(w *donav1.VariantWeight) bool { return w.Variant == s.lastResort }) {
		return nil
	}
	return c.o.Service.Quarantine(tx, service, s.lastResort, s.ID, "deferred rollback completed")
}

// putWeights writes an operator's weights. A variant on which a boundary depends stays on standby if
// they omit it, and cannot be given 0%.
func (c *Controller) putWeights(tx store.Tx, service string, weights []*donav1.VariantWeight) error {
	covered, err := coverage.Load(tx, c.o.Service, service)
	if err != nil {
		return err
	}
	next := covered.WithStandbys(weights)
	for i, w := range weights {
		if boundaries := covered.Dependents(w.Variant, next); len(boundaries) > 0 {
			const format = "%s cannot have 0%%, because only it has endpoints in %s: omit it, and it serves only the callers that have no other variant"
			return precondition(fmt.Sprintf("shares[%d].variant", i), format, limits.Quote(w.Variant), coverage.Name(boundaries))
		}
	}
	return c.o.Service.PutWeights(tx, service, next, "")
}
