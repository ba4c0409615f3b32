package variants

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Situation returns what the summary of a rollout needs to know about its service.
func (m *Manager) Situation(tx store.ReadTx, service string, r *statev1.Rollout) (summary.Service, error) {
	if m.Records == nil {
		return summary.Service{}, nil
	}
	l, lineupErr := m.loadLineup(tx, service)
	outage, err := callerhealth.LastingOutage(tx, service)
	if err := cmp.Or(lineupErr, err); err != nil {
		return summary.Service{}, err
	}
	s := summary.Service{History: l.VariantHistory, Running: map[string]bool{}}
	for variant, endpoints := range l.eligible {
		isStopping := l.record(variant).GetStage() == retired && !slices.Contains(l.serving, variant)
		s.Running[variant] = endpoints > 0 && !isStopping
	}
	if r.GetId() != l.rollout.GetId() {
		s.Past, s.Outdated = true, true
		return s, nil
	}
	s.Past = !l.rollingOut() && l.weights.GetRolloutId() != r.GetId()
	s.Exception, s.Boundaries, err = m.exception(tx, l)
	s.Outage, s.Rolling = outage, l.weights.GetProportional()
	for _, crash := range l.crashes.GetCrashes() {
		if crash.GetVariant() == r.GetSpec().GetCanaryVariant() {
			s.CanaryCrash = crash
		}
	}
	if alarm, standby := l.alarm(); standby != nil {
		s.Replaced, s.SuccessorAlarm = standby, alarm
	} else {
		s.Blocker = alarm
	}
	hasTrouble := len(l.Suspicions.GetConcerns()) > 0 || s.Replaced != nil || r.GetSharedFault()
	if err == nil && hasTrouble {
		s.Recent, err = m.recentFailures(tx, l)
	}
	return s, err
}

// recentFailures counts the calls of the last minute, to all variants that have traffic.
func (m *Manager) recentFailures(tx store.ReadTx, l *lineup) (recent callstats.Rate, err error) {
	for _, variant := range l.withRequests() {
		w, err := callcounts.LoadWindow(tx, l.service, variant)
		if err != nil {
			return recent, err
		}
		for _, second := range verdict.OutcomesAfter(w, m.WallClock().Add(-time.Minute).Unix()) {
			recent = recent.Plus(second)
		}
	}
	return recent, nil
}

// alarmTexts returns the conditions of a service that continue. A test is a part of another one.
func (l *lineup) alarmTexts() (texts []string) {
	ended := map[string]bool{}
	routesContinue := false
	for _, c := range l.Suspicions.GetConcerns() {
		isRoute := c.Kind == statev1.Concern_KIND_ROUTE || c.Kind == statev1.Concern_KIND_SHAPE
		routesContinue = routesContinue || isRoute && c.EndedUnix == 0
		ended[c.Warning] = c.EndedUnix != 0 || c.Kind == statev1.Concern_KIND_TEST && !routesContinue
	}
	if alarm, _ := l.alarm(); alarm != "" {
		texts = append(texts, alarm)
	}
	for _, warning := range l.Suspicions.GetWarnings() {
		if !ended[warning] {
			texts = append(texts, warning)
		}
	}
	return texts
}
