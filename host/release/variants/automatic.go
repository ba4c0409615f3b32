package variants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/lifecycle"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// failoverWait is how long a new variant waits for stable to return, before the standby
	// that serves in its place becomes the stable variant.
	failoverWait = 10 * time.Second
	// reconnectTime is how long after a restore a variant that seems new may only be reconnecting.
	reconnectTime = time.Minute
)

// Reconcile updates a service's variant history. It returns the automatic rollout that
// should start now, if any, and since when its canary has been waiting.
func (m *Manager) Reconcile(tx store.Tx, service string, durability store.Durability) (next *donav1.StartRolloutRequest, seenMS int64, err error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return nil, 0, err
	}
	tcp, err := records.IsTCP(tx, service)
	if err != nil {
		return nil, 0, err
	}
	baked := l.Bake != nil
	for _, v := range l.Variants {
		switch {
		case v.Stage != waiting && v.Stage != retiring:
		case tcp: // planned before it became a TCP service
			l.keep(v.Variant)
		case slices.Contains(l.serving, v.Variant): // as a service's first variant does
			l.serve(l.serving)
		case l.quarantined(v.Variant) != nil, v.Stage == waiting && !l.template.GetAuto():
			l.keep(v.Variant)
		case v.Stage == waiting && !v.Rolling && !l.restore.Since.IsZero():
			v.Unordered = v.Unordered || l.mayHaveServed(v)
		}
	}
	if err := m.retireDue(tx, l, durability); err != nil {
		return nil, 0, err
	}
	if v := l.newestWaiting(); v != nil {
		next, err = m.planAutomatic(tx, l, v)
		if err != nil {
			return nil, 0, err
		}
		seenMS = v.SeenMs
	}
	return next, seenMS, m.saveHistory(tx, service, l.history, baked)
}

// mayHaveServed reports whether a waiting variant may have been released after the restored backup was made.
func (l *lineup) mayHaveServed(v *statev1.VariantRecord) bool {
	returnedSoon := units.FromMS(v.SeenMs).Before(l.restore.Since.Add(reconnectTime))
	replacesStable := l.unconfirmed() && l.stableDown()
	return v.Reconnected || returnedSoon || replacesStable
}

func (l *lineup) stableDown() bool {
	return slices.ContainsFunc(l.serving, func(variant string) bool { return l.eligible[variant] == 0 })
}

// newestWaiting skips variants whose endpoints have all shut down normally, unless a controller
// still expects them. It returns nil if none is left.
func (l *lineup) newestWaiting() (newest *statev1.VariantRecord) {
	for _, v := range slices.Backward(l.Variants) {
		if v.Stage != waiting {
			continue
		}
		starting, crash := l.failure(v)
		expected := starting != nil || crash != nil || v.Rolling
		switch {
		case !expected && !slices.Contains(l.present, v.Variant):
			v.Blocker = ""
		case newest != nil && newest.Unordered:
			v.Blocker = l.restoreBlocker(newest)
		case newest != nil:
			v.Blocker = newest.Variant + " is newer"
		default:
			newest = v
		}
	}
	return newest
}

// restoreBlocker explains why a restore keeps the newest waiting variant from starting. The
// variants that were released after the backup all seem new, in the order in which they reconnect.
func (l *lineup) restoreBlocker(newest *statev1.VariantRecord) string {
	var unordered []string
	for _, variant := range l.serving {
		// One that reconnects late may be older than a variant that got the traffic since the restore.
		if newest.Reconnected && (l.record(variant).GetReconnected() || units.FromMS(l.rollout.GetCreatedMs()).After(l.restore.Since)) {
			unordered = append(unordered, variant)
		}
	}
	predates := false // one of them was running before the restore
	for _, v := range l.Variants {
		candidate := v == newest || slices.Contains(l.present, v.Variant)
		if v.Stage == waiting && v.Unordered && candidate {
			unordered = append(unordered, v.Variant)
			predates = predates || v.Reconnected || units.FromMS(v.SeenMs).Before(l.restore.Since)
		}
	}
	switch {
	case newest.Unordered && len(unordered) > 1:
		return text.Line(fmt.Sprintf("the store was restored, so the order of %s is unknown; choose one with dona rollout weights %s VARIANT=100", strings.Join(unordered, ", "), l.service))
	case l.restore.Held, l.restore.Unconfirmed && predates:
		return lifecycle.AwaitsConfirmation
	case l.unconfirmed() && !newest.Rolling && l.stableDown():
		return lifecycle.AwaitsConfirmation
	}
	return ""
}

// planAutomatic returns the rollout of a waiting variant, or nil after setting its Blocker.
func (m *Manager) planAutomatic(tx store.ReadTx, l *lineup, v *statev1.VariantRecord) (*donav1.StartRolloutRequest, error) {
	block := func(format string, args ...any) (*donav1.StartRolloutRequest, error) {
		v.Blocker = text.Line(fmt.Sprintf(format, args...))
		return nil, nil
	}
	if reason := l.restoreBlocker(v); reason != "" {
		return block("%s", reason)
	}
	if l.unconfirmed() && tx.Now().Sub(l.restore.Since) < catchUpTime {
		return block("the store was just restored, and instances may still be reconnecting")
	}
	untestable, err := m.untestableAfterRestore(tx, l, v)
	if err != nil {
		return nil, err
	}
	if untestable {
		return block("the store was restored, and its tests cannot run on %s; keep it with dona rollout weights %s %s=100", l.serving[0], l.service, v.Variant)
	}
	if m.CheckIdle != nil {
		if err := m.CheckIdle(tx, l.service); refusal.Is(err, refusal.Precondition) {
			return block("%v", err)
		} else if err != nil {
			return nil, err
		}
	}
	update := records.RollingUpdate(l.VariantHistory, v.Variant)
	req, err := m.withSettings(l.template, update.GetControl().GetSettings())
	if err != nil {
		return block("the workload's rollout settings were rejected: %v", err)
	}
	mergeCappedSteps(req, update.GetShareLimit())
	if v.Rolling && req.GetBakeSeconds() > 0 {
		return block("bake %s", records.NoOldVersion)
	}
	if v.Rolling && afterpromotion.Selected(req) {
		return block("after_promotion %s", records.NoOldVersion)
	}
	if seconds := records.BakeSeconds(req, l.VariantHistory); seconds > 0 && !v.Rolling {
		req.BakeSeconds = &seconds
	}
	req.Service, req.CanaryVariant, req.Supersede = l.service, v.Variant, l.rollingOut()
	if v.Rolling { // it cannot grow, so snapshots limit its weight instead
		req.MinCapacityPercent = new(uint32(0))
	}
	r := l.rollout
	canary, stable, deferred := r.GetSpec().GetCanaryVariant(), r.GetSpec().GetStableVariant(), r.GetDeferred() != 0
	onlyCanaryServes := l.eligible[stable] == 0 && l.eligible[canary] > 0 && l.eligible[v.Variant] == 0
	switch {
	case len(l.serving) == 0:
		return block("a service's first variant serves as soon as it has a healthy endpoint")
	case !l.rollingOut() && len(l.serving) > 1:
		return block("traffic is split between %s; give one of them 100%% with dona rollout weights", strings.Join(l.serving, ", "))
	case l.failedOverTo() != "" && tx.Now().Sub(units.FromMS(v.SeenMs)) < failoverWait:
		return block("%s has no eligible endpoint", l.serving[0])
	case !l.rollingOut():
		req.StableVariant = cmp.Or(l.failedOverTo(), l.serving[0])
	case !deferred && !r.GetSpec().GetAuto():
		return block("an operator started the rollout of %s, which is in progress", canary)
	case records.PausedByOperator(r):
		return block("an operator paused the rollout of %s; resume or abort it", canary)
	case !deferred && onlyCanaryServes:
		return block("only %s can serve, so its rollout continues until %s has an eligible endpoint", canary, v.Variant)
	case deferred && (r.GetReinstated() || r.GetKeepSplit()): // stable fails its requests
		req.StableVariant = canary
	default:
		req.StableVariant = stable
	}
	return req, nil
}

// untestableAfterRestore reports whether a variant may have replaced the restored stable one, which is
// not known to be alive. A rollout would keep it from serving until its tests had run on both.
func (m *Manager) untestableAfterRestore(tx store.ReadTx, l *lineup, v *statev1.VariantRecord) (bool, error) {
	if !v.Unordered || len(l.serving) != 1 {
		return false, nil
	}
	stable := lifecycle.Variant{Name: l.serving[0], Heard: l.eligible[l.serving[0]]}
	heardErr := m.countHeard(tx, l.service, &stable)
	hasTests, err := m.HasTests(tx, l.service, v.Variant)
	return hasTests && stable.Heard == 0, cmp.Or(heardErr, err)
}

// failedOverTo returns the standby that serves because the promoted variant cannot, or "".
func (l *lineup) failedOverTo() string {
	baking := l.Bake.GetSettings().GetVariant()
	if l.servesAlone(baking) && l.eligible[baking] == 0 && l.usableFallback() != "" {
		return l.usableFallback()
	}
	standby := l.standbyWeight()
	if !standby.GetStandby() || l.weights.Proportional || l.whyBarred(standby.Variant) != "" {
		return ""
	}
	if l.eligible[l.weights.Weights[0].Variant] > 0 || l.eligible[standby.Variant] == 0 {
		return ""
	}
	return standby.Variant
}

// SettleFailover gives the weight to such a standby. Otherwise the next canary would be the only
// variant with weight that can serve, and would get all traffic without a comparison.
func (m *Manager) SettleFailover(tx store.Tx, next *donav1.StartRolloutRequest) error {
	l, err := m.loadLineup(tx, next.Service)
	if err != nil || l.failedOverTo() == "" {
		return err
	}
	_, err = m.Rollouts.Switch(tx, m.Actor, &donav1.StartRolloutRequest{
		Service: next.Service, CanaryVariant: l.failedOverTo(), StableVariant: l.serving[0],
		StandbySeconds: cmp.Or(next.StandbySeconds, new(uint32(DefaultStandbySeconds))), MinCapacityPercent: next.MinCapacityPercent,
	}, fmt.Sprintf("%s has no eligible endpoint, so %s is compared with the standby that serves", l.serving[0], next.CanaryVariant))
	return err
}
