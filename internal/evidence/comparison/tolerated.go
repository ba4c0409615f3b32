package comparison

import (
	"fmt"
	"math"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A difference below its margin causes no rollback, however certain it is. The verdict names it, because
// the canary is then not "no worse" than stable.

// Tolerated is a proven difference below its margin. The zero value is none.
type Tolerated struct {
	Difference string `json:"difference"`
	OnCanary   string `json:"on_canary"` // the affected requests, as in "3 of 100 requests"
	OnStable   string `json:"on_stable"` // as in "0 of 100"
}

// findTolerated returns the first one. The whole service comes before its routes, and a worse symptom
// before a milder one.
func findTolerated(c *donav1.Comparison) Tolerated {
	for _, t := range append([]*donav1.ComparedTraffic{c.GetAll(), c.GetUnidentified()}, c.GetRoutes()...) {
		for s := range classify.None {
			periods := controlled(t)
			if s == classify.Slow { // a cold start is no difference
				periods = slices.DeleteFunc(periods, (*donav1.ComparedPeriod).GetCold)
			}
			if !provenBelowMargin(c, t, periods, s) {
				continue
			}
			onCanary, ofCanary := affectedRequests(periods, s, (*donav1.ComparedPeriod).GetCanary)
			onStable, ofStable := affectedRequests(periods, s, (*donav1.ComparedPeriod).GetStable)
			return Tolerated{
				Difference: difference(s, t.GetRoute()),
				OnCanary:   fmt.Sprintf("%d of %d requests", onCanary, ofCanary),
				OnStable:   fmt.Sprintf("%d of %d", onStable, ofStable),
			}
		}
	}
	return Tolerated{}
}

// provenBelowMargin requires the same evidence as a rollback.
func provenBelowMargin(c *donav1.Comparison, t *donav1.ComparedTraffic, periods []*donav1.ComparedPeriod, s classify.Symptom) bool {
	perhapsOneClient := t == c.GetUnidentified() && s != classify.Failure
	fewClients := atLevel(find(t.GetCanary(), s).GetClients(), 0) < minAffected
	if perhapsOneClient || fewClients || classify.Covers(c.GetAccepted(), difference(s, t.GetRoute())) {
		return false
	}
	margin, required := margins[s].service, serviceEvidence
	if t.GetRoute() != "" {
		margin = margins[s].part
		required += routeEvidence * len(c.GetRoutes())
	}
	canary, baseline := rates(periods, s)
	belowMargin := canary > baseline && !matters(canary, baseline, margin)
	return belowMargin && clientEvidence(periods, s) >= math.Log(float64(required))
}

func affectedRequests(periods []*donav1.ComparedPeriod, s classify.Symptom, cohort func(*donav1.ComparedPeriod) *donav1.Cohort) (affected, of uint64) {
	for _, p := range periods {
		affected += find(cohort(p), s).GetRequests()
		of += cohort(p).GetRequests()
	}
	return affected, of
}
