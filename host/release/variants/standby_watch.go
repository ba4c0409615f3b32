package variants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/lifecycle"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Watch notes which successors are failing, and acts on the checks and routes of a new version.
// It returns the texts of the service's alarm, and the rollout's new record after a rollback.
func (m *Manager) Watch(tx store.Tx, service string, durability store.Durability) (alarms []string, rolledBack *statev1.Rollout, err error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return nil, nil, err
	}
	for _, v := range l.Variants {
		if v.Stage == retiring && (v.Outcome == promoted || v.StandbyMs > 0) {
			err = m.watchSuccessors(tx, l, v)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	baked := l.Bake != nil
	concerns, rolledBack, err := m.watchChecks(tx, l, durability)
	if err != nil || rolledBack != nil {
		return nil, rolledBack, err
	}
	rolledBack, err = m.watchRoutes(tx, l, concerns, durability)
	if err != nil || rolledBack != nil {
		return nil, rolledBack, err
	}
	return l.alarmTexts(), nil, m.saveHistory(tx, service, l.history, baked)
}

// watchSuccessors records in a standby which variant fails in its place, if any.
func (m *Manager) watchSuccessors(tx store.ReadTx, l *lineup, standby *statev1.VariantRecord) error {
	wasFailing, wasSymptom := standby.FailingSuccessor, standby.FailingSymptom
	wasNamed := standby.FailingSymptomName
	standby.FailingSuccessor, standby.FailingSymptom, standby.FailingSymptomName = "", "", ""
	for _, name := range l.successors(standby.Variant) {
		if l.stage(name) != lifecycle.Serving || l.forcedOut(standby.Variant) {
			continue
		}
		w, err := callcounts.LoadWindow(tx, l.service, name)
		accepted, acceptedErr := l.accepted(tx, name)
		if err := cmp.Or(err, acceptedErr); err != nil {
			return err
		}
		successor := verdict.Successor{
			Standby: standby, Window: w, Accepted: accepted, Warned: l.warnedRoutes(name), ByClient: l.judgesByClient(name),
			WasFailing: wasFailing == name && wasSymptom == "",
		}
		var fails bool
		standby.Rates, fails = successor.Fails(m.WallClock())
		if fails {
			standby.FailingSuccessor = name
			return nil
		}
		var was string
		if wasFailing == name {
			was = wasSymptom
		}
		if symptom := verdict.NewSymptom(w, standby.Usual, accepted, was); symptom != "" {
			standby.FailingSuccessor, standby.FailingSymptom, standby.FailingSymptomName = name, symptom, wasNamed
			if was == "" {
				standby.FailingSymptomName = verdict.NameOfNewSymptom(w, standby.Usual, accepted)
			}
			return nil
		}
	}
	return nil
}

// warnedRoutes returns the hashes of a variant's routes that had a warning at the previous tick.
func (l *lineup) warnedRoutes(variant string) (routes []uint32) {
	for _, c := range l.Suspicions.GetConcerns() {
		if c.Variant == variant && c.Kind == statev1.Concern_KIND_ROUTE && c.EndedUnix == 0 {
			_, page, _ := strings.Cut(c.Difference, ":")
			route, _ := classify.SplitPage(page)
			routes = append(routes, classify.RouteHash(route))
		}
	}
	return routes
}

// judgesByClient reports whether a variant's routes are evaluated, so that a single client's failures have
// a warning of their own. An explicit error limit counts requests.
func (l *lineup) judgesByClient(variant string) bool {
	spec := l.rollout.GetSpec()
	limited := slices.Contains(verdict.PlanOf(spec).LimitedSymptoms(), classify.Failure.String())
	return spec.GetCanaryVariant() == variant && comparegate.Selected(spec) && !limited
}

// accepted lists a variant's differences that were accepted before or since its promotion.
func (l *lineup) accepted(tx store.ReadTx, variant string) ([]string, error) {
	if l.rollout.GetSpec().GetCanaryVariant() == variant {
		return records.AcceptedIn(tx, l.rollout)
	}
	accepted, err := records.AcceptedFor(tx, l.service, variant)
	return classify.WithoutOwn(accepted), err
}

// alarm describes a failing successor and returns its standby, or describes a release that waits because
// of a restore.
func (l *lineup) alarm() (alarm string, standby *statev1.VariantRecord) {
	for _, v := range slices.Backward(l.Variants) {
		failing := v.Stage == retiring && v.FailingSuccessor != ""
		blockedByRestore := v.Stage == waiting && v.Blocker != "" && v.Blocker == l.restoreBlocker(v)
		switch {
		case failing && l.eligible[v.Variant] == 0:
			alarm, standby = describeFailure(v)+", and no standby is running", v
		case failing && l.onlySharedFaults():
			return fmt.Sprintf("%s, so %s stays on standby, although it fails too", describeFailure(v), v.Variant), v
		case failing:
			return fmt.Sprintf("%s, so %s stays on standby; to return to it, run dona rollout rollback %s --to %[2]s", describeFailure(v), v.Variant, l.service), v
		case v.Blocker == lifecycle.AwaitsConfirmation, blockedByRestore:
			return v.Blocker, nil
		}
	}
	return alarm, standby
}

// onlySharedFaults reports whether routes are failing, and the old version fails on each of them too.
func (l *lineup) onlySharedFaults() bool {
	found := false
	for _, c := range l.Suspicions.GetConcerns() {
		if c.Kind != statev1.Concern_KIND_ROUTE || c.EndedUnix != 0 {
			continue
		}
		if !c.Shared {
			return false
		}
		found = true
	}
	return found
}

func describeFailure(standby *statev1.VariantRecord) string {
	if standby.FailingSymptom == "" {
		return standby.FailingSuccessor + " is failing requests"
	}
	return fmt.Sprintf("%s is failing requests (%s)", standby.FailingSuccessor, standby.FailingSymptom)
}
