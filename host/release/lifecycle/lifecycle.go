// Package lifecycle decides when a variant retires and when its instances may stop. It is
// pure: package variants reads the evidence, and acts on the decision.
//
// A stop cannot be undone, so it requires evidence that is positive, fresh and replicated:
// the decision is on the required replicas, the successors' endpoints have been heard from,
// and the known callers have confirmed the weights.
package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/coverage"
)

// Stage is a variant's place in its lifecycle.
type Stage int

// The stages.
const (
	Idle        Stage = iota // it has no traffic, and nothing is planned
	Serving                  // it has weight, or is the stable variant of a rollout
	Canary                   // it has weight while a rollout evaluates it
	Retiring                 // its standby time is running
	Retired                  // only an operator can return it to service
	Quarantined              // it was rolled back
)

// AwaitsConfirmation is the reason that nothing stops after a restore.
const AwaitsConfirmation = "the store was restored and may be outdated; check dona status, then run dona store release"

// AwaitsReplicas is the reason that nothing stops while a failover could undo the decision.
const AwaitsReplicas = "the store's replicas have not confirmed the decision"

// AwaitsVisitors is the reason that the fallback of a bake outlasts its standby time.
const AwaitsVisitors = "it is the standby until visitors have used its successor"

// AwaitsChecks is the reason that a variant outlasts its standby time because of after_promotion.
const AwaitsChecks = "the checks of its successor are still running"

// Variant is the current evidence about one variant.
type Variant struct {
	Name  string
	Stage Stage

	Eligible    int      // endpoints that are listed as healthy
	Heard       int      // of those, the ones heard from since the last failover or host start
	Unlisted    int      // other endpoints that may be serving
	Regions     []string // of the eligible endpoints
	FailureRate float64  // of its latest calls; 0 without any
	Failing     bool

	StandbyLeft        time.Duration
	MinCapacityPercent int      // of its endpoints, required of its successors
	Fallback           bool     // a rollout may still give it the traffic
	Protects           bool     // its successor is not proven yet, or has a route that looks worse
	Checked            bool     // a check of its successor is still running
	Rolling            bool     // it serves until a rolling update has replaced its endpoints
	ForcedOut          bool     // an operator gave it a weight of 0
	RejectedWorker     bool     // a queue worker that was rolled back or aborted
	Flags              []string // that route to it
}

// Service is what would remain if a variant stopped.
type Service struct {
	Unconfirmed        bool // the state was restored, so it may be outdated
	Replicated         bool // the required replicas have the state
	UnconfirmedCallers int  // known callers that may still route by earlier weights
	Variants           []Variant
	Coverage           *coverage.Map // nil unless boundaries apply to the service
}

// Decision is what happens to a variant.
type Decision struct {
	Stage       Stage
	StandbyLeft time.Duration
	Blocker     string // why it is still required, although it is on its way out
	Stop        bool
}

// Next decides about a variant whose standby timer has run for elapsed. The timer must not
// run while there is a Blocker.
func Next(s Service, v Variant, elapsed time.Duration) Decision {
	d := Decision{Stage: v.Stage, StandbyLeft: max(0, v.StandbyLeft-elapsed)}
	if v.Stage != Retiring && v.Stage != Retired && v.Stage != Quarantined {
		return d
	}
	due := v.Stage != Retiring || d.StandbyLeft == 0
	d.Blocker = s.blocker(v, due)
	if d.Blocker != "" || !due {
		return d
	}
	if v.Stage == Retiring {
		d.Stage = Retired
	}
	d.Stop = true
	return d
}

// blocker explains why a variant must keep running. due means that no standby time is left.
func (s Service) blocker(v Variant, due bool) string {
	retiresNow := due && v.Stage == Retiring
	useless := v.Eligible+v.Unlisted == 0 || v.FailureRate >= verdict.BrokenRate
	switch {
	case s.Unconfirmed:
		return AwaitsConfirmation
	case !s.Replicated:
		return AwaitsReplicas
	case v.RejectedWorker:
		return "" // jobs are safer in their queue, even if nothing replaces it
	case v.Fallback:
		return "it takes over if the stable variant cannot serve"
	case v.Stage == Quarantined && useless:
		return "" // stable cannot be worse
	case retiresNow && v.Rolling && v.Eligible > 0:
		return "the rolling update has not replaced all of its endpoints"
	}
	if reason := s.Shortfall(v); reason != "" {
		return reason
	}
	switch {
	case retiresNow && v.Checked:
		return AwaitsChecks
	case retiresNow && v.Protects:
		return AwaitsVisitors
	case retiresNow && len(v.Flags) > 0:
		return "flags route to it: " + strings.Join(v.Flags, ", ")
	case due && s.UnconfirmedCallers == 1:
		return "1 caller has not confirmed the weights"
	case due && s.UnconfirmedCallers > 1:
		return fmt.Sprintf("%d callers have not confirmed the weights", s.UnconfirmedCallers)
	}
	return ""
}

// Shortfall explains why the variants with traffic cannot replace v. It is empty if they can.
// A failing successor still replaces a quarantined variant that fails at least as often, because
// going back to that variant would not help.
func (s Service) Shortfall(v Variant) string {
	have, uncovered := 0, slices.Clone(v.Regions)
	var serving, alive []string // without a canary, which may be rolled back
	for _, successor := range s.Variants {
		switch {
		case successor.Stage != Serving && successor.Stage != Canary:
			continue
		case successor.Eligible == 0:
			return successor.Name + " has no eligible endpoint"
		case successor.Heard == 0:
			return "no endpoint of " + successor.Name + " has sent a recent heartbeat"
		case !successor.Failing, v.ForcedOut:
		case successor.Stage == Canary:
			continue // its rollout decides about it, but it replaces nothing
		case v.Stage != Quarantined || v.FailureRate < successor.FailureRate:
			return successor.Name + " is failing requests"
		}
		have += successor.Heard
		if successor.Stage == Serving {
			serving = append(serving, successor.Name)
			alive = append(alive, successor.Regions...)
		}
		uncovered = slices.DeleteFunc(uncovered, func(region string) bool { return slices.Contains(successor.Regions, region) })
	}
	emptied := s.Coverage.EmptiedBy([]string{v.Name}, serving, alive)
	switch need := ((v.Eligible+v.Unlisted)*v.MinCapacityPercent + 99) / 100; {
	case have == 0:
		return "no variant has weight"
	case len(emptied) > 0:
		return "no successor has an endpoint in " + coverage.Name(emptied)
	case v.ForcedOut && v.Stage != Retiring:
	case have < need:
		return fmt.Sprintf("its successor has %d of the %d endpoints required to replace it", have, need)
	case need > 0 && len(uncovered) > 0:
		return "only it has endpoints in " + strings.Join(uncovered, ", ")
	}
	return ""
}
