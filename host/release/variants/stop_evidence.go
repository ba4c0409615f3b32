package variants

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/lifecycle"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/coverage"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// decide applies the lifecycle rule to a variant whose standby timer has run for elapsed. It
// reads the costly evidence only if nothing else prevents a stop.
func (m *Manager) decide(tx store.ReadTx, l *lineup, variant string, elapsed time.Duration) (lifecycle.Decision, error) {
	s, v, err := m.stopEvidence(tx, l, variant)
	if err != nil {
		return lifecycle.Decision{}, err
	}
	if d := lifecycle.Next(s, v, elapsed); !d.Stop {
		return d, nil
	}
	var flagsErr, callersErr error // continuing after a cache miss lets a remote store batch the reads
	if v.Stage == lifecycle.Retiring {
		v.Flags, flagsErr = m.Records.FlagsRoutingTo(tx, l.service, variant)
	}
	if m.UnconfirmedCallers != nil {
		s.UnconfirmedCallers, callersErr = m.UnconfirmedCallers(tx, l.service)
	}
	for i := range s.Variants {
		err = cmp.Or(err, m.countHeard(tx, l.service, &s.Variants[i]))
	}
	if err := cmp.Or(flagsErr, callersErr, err); err != nil {
		return lifecycle.Decision{}, err
	}
	return lifecycle.Next(s, v, elapsed), nil
}

// countHeard limits a successor's Heard and Regions to the endpoints that are known to be alive.
// A synced endpoint sends no heartbeats, so its controller is trusted.
func (m *Manager) countHeard(tx store.ReadTx, service string, v *lifecycle.Variant) error {
	if m.Heard == nil {
		return nil
	}
	endpoints, err := m.eligibleEndpoints(tx, service, v.Name)
	if err != nil {
		return err
	}
	var registered, regions []string
	regionOf := map[string]string{}
	for _, e := range endpoints {
		if e.Source != "" {
			regions = append(regions, e.Endpoint.Region)
			continue
		}
		registered = append(registered, e.Endpoint.Id)
		regionOf[e.Endpoint.Id] = e.Endpoint.Region
	}
	heard, err := m.Heard(tx, service, registered)
	for _, id := range heard {
		regions = append(regions, regionOf[id])
	}
	v.Heard = len(regions)
	v.Regions = slices.DeleteFunc(v.Regions, func(region string) bool { return !slices.Contains(regions, region) })
	return err
}

// stopEvidence describes a variant, and the variants that serve in its place. It assumes that
// their eligible endpoints are alive, which decide checks before a stop.
func (m *Manager) stopEvidence(tx store.ReadTx, l *lineup, variant string) (s lifecycle.Service, v lifecycle.Variant, err error) {
	record := l.record(variant)
	describe := func(name string) lifecycle.Variant {
		regions, regionsErr := m.Records.EligibleRegions(tx, l.service, name)
		latest, callsErr := m.lastCalls(tx, l.service, name)
		err = cmp.Or(err, regionsErr, callsErr)
		return lifecycle.Variant{
			Name: name, Stage: l.stage(name), Eligible: l.eligible[name], Heard: l.eligible[name], Regions: regions, FailureRate: latest.FailureRate(),
			Failing: record.GetFailingSuccessor() == name || latest.PreventsStop(record.GetFailureLimit()),
		}
	}
	s.Coverage, err = coverage.Load(tx, m.Service, l.service)
	s.Unconfirmed = l.unconfirmed()
	// Replicas can be connected and still be behind, so a stop also requires a durable write.
	s.Replicated = !strings.HasPrefix(m.Store.Info().State, replication.State)
	for _, name := range l.successors(variant) {
		s.Variants = append(s.Variants, describe(name))
	}
	v = describe(variant)
	v.StandbyLeft, v.MinCapacityPercent = units.Millis(uint64(record.GetStandbyMs())), int(record.GetMinCapacityPercent())
	v.Fallback = l.mayBeReinstated(variant) || l.rollingOut() && l.rollout.GetFallbackVariant() == variant
	v.Rolling, v.ForcedOut = l.weights.Proportional && l.onStandby(variant), l.forcedOut(variant)
	v.Protects = l.awaitsVisitors(variant) && !l.Worker
	v.RejectedWorker = l.isRejectedWorker(variant)
	v.Checked = !l.checkedUntil(variant).IsZero()
	silent, inUse, unlistedErr := m.unlisted(tx, l.service, variant)
	v.Unlisted = max(silent, inUse)
	return s, v, cmp.Or(err, unlistedErr)
}

// Replaced reports whether other variants can do a withdrawn canary's work, and whether it was
// serving as a last resort.
func (m *Manager) Replaced(tx store.ReadTx, service, canary string) (replaced, inUse bool, err error) {
	if m.Records == nil {
		return true, false, nil
	}
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return false, false, err
	}
	s, v, evidenceErr := m.stopEvidence(tx, l, canary)
	_, used, err := m.unlisted(tx, service, canary)
	return s.Shortfall(v) == "", used > 0, cmp.Or(evidenceErr, err)
}

// successors lists the variants that have traffic, or that a rollback would give it to.
func (l *lineup) successors(variant string) []string {
	names := l.serving
	if l.quarantined(variant) != nil {
		names = l.withRequests()
	}
	if stable := l.rollout.GetSpec().GetStableVariant(); l.rollingOut() && !slices.Contains(names, stable) {
		names = append(slices.Clip(names), stable)
	}
	return names
}

func (l *lineup) stage(variant string) lifecycle.Stage {
	spec := l.rollout.GetSpec()
	switch {
	case l.quarantined(variant) != nil:
		return lifecycle.Quarantined
	case l.record(variant).GetStage() == retiring:
		return lifecycle.Retiring
	case l.rollingOut() && variant == spec.GetCanaryVariant():
		return lifecycle.Canary
	case l.rollingOut() && variant == spec.GetStableVariant(), slices.Contains(l.withRequests(), variant):
		return lifecycle.Serving
	case l.record(variant).GetStage() == retired:
		return lifecycle.Retired
	}
	return lifecycle.Idle
}

// forcedOut reports whether an operator's weights name a variant with 0%.
func (l *lineup) forcedOut(variant string) bool {
	return l.weights.GetRolloutId() == "" && !slices.Contains(l.serving, variant) &&
		slices.ContainsFunc(l.weights.GetWeights(), func(w *donav1.VariantWeight) bool { return w.Variant == variant })
}

// lastCalls returns up to a minute of a variant's latest calls.
func (m *Manager) lastCalls(tx store.ReadTx, service, variant string) (verdict.Outcomes, error) {
	w, err := callcounts.LoadWindow(tx, service, variant)
	return m.latestCalls(w), err
}

func (m *Manager) latestCalls(w *statev1.Window) verdict.Outcomes {
	return verdict.OutcomesAfter(w, m.WallClock().Add(-verdict.CallsValid).Unix())
}

// unlisted counts a variant's silent endpoints, and the silent or unhealthy ones that callers
// use successfully as a last resort.
func (m *Manager) unlisted(tx store.ReadTx, service, variant string) (silent, inUse int, err error) {
	state, err := lastresort.Load(tx, service)
	silent = lastresort.Silent(state, variant)
	if err != nil || !lastresort.InUse(state, variant, tx.Now()) {
		return silent, 0, err
	}
	instances, err := m.Fleet.Instances(tx, service, variant)
	unhealthy := slices.DeleteFunc(instances, func(e *statev1.EndpointState) bool { return !e.Failed && !e.Out })
	return silent, silent + len(unhealthy), err
}

// standIn returns a variant other than the canary that has served well as a last resort
// throughout the last minute, or "".
func (m *Manager) standIn(tx store.ReadTx, service, canary string) (string, error) {
	state, err := lastresort.Load(tx, service)
	for _, variant := range slices.Sorted(maps.Keys(state.ServedMs)) {
		if variant == canary || !lastresort.InUse(state, variant, tx.Now()) {
			continue
		}
		latest, err := m.lastCalls(tx, service, variant)
		if err != nil || latest.CanStandIn() {
			return variant, err
		}
	}
	return "", err
}
