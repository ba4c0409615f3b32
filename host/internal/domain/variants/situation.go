package variants

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/internal/domain/callers"
	"github.com/dodona-project/dodona/host/internal/domain/summary"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Situation returns what the summary of a rollout needs to know about its service.
func (m *Manager) Situation(tx store.ReadTx, service string, r *statev1.Rollout) (summary.Service, error) {
	if m.Records == nil {
		return summary.Service{}, nil
	}
	l, lineupErr := m.loadLineup(tx, service)
	outage, err := callers.LastingOutage(tx, service)
	if err := cmp.Or(lineupErr, err); err != nil {
		return summary.Service{}, err
	}
	s := summary.Service{History: l.VariantHistory, Running: map[string]bool{}}
	for variant, endpoints := range l.eligible {
		isStopping := l.record(variant).GetStage() == retired && !slices.Contains(l.serving, variant)
		s.Running[variant] = endpoints > 0 && !isStopping
	}
	if r.GetId() != l.rollout.GetId() {
		s.Past = true
		return s, nil
	}
	s.Past = !l.rollingOut() && l.weights.GetRolloutId() != r.GetId()
	s.Exception, s.Boundaries, err = m.exception(tx, l)
	s.Outage, s.Rolling = outage, l.weights.GetProportional()
	if alarm, standby := l.alarm(); standby != nil {
		s.Replaced, s.SuccessorAlarm = standby, alarm
	} else {
		s.Blocker = alarm
	}
	return s, err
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
