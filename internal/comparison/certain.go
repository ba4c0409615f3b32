package comparison

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A route that works on stable and has only failed on the canary requires no crowd of clients. What
// remains is to rule out the other causes: chance, a shared outage, and the clients themselves.
const (
	provingFailures = 5
	doubtFailures   = 3
	// maxChance is the highest probability of so many failures in a row, at stable's rate, that
	// counts as a proof. For fewer than provingFailures, doubtChance applies.
	maxChance   = 1e-4
	doubtChance = 1e-5
	// lastingTime is longer than a brief outage, such as the restart of a database.
	lastingTime = 45 * time.Second
)

// certainFault evaluates the routes that have only failed on the canary.
func certainFault(c *donav1.Comparison) (worst finding) {
	for _, route := range c.GetFailedRoutes() {
		concern := failedRouteConcern(c, route)
		larger := concern == worst.concern && route.GetFailures() > worst.failed.GetFailures()
		if concern > worst.concern || concern != NoConcern && larger {
			symptom := classify.ParseSymptom(route.GetSymptom())
			worst = finding{kind: onlyFailed, failed: route, concern: concern, symptom: symptom, traffic: trafficOf(c, route)}
		}
	}
	return worst
}

func failedRouteConcern(c *donav1.Comparison, f *donav1.FailedRoute) Concern {
	symptom := classify.ParseSymptom(f.GetSymptom())
	switch {
	case symptom == classify.None: // from a newer host
		return NoConcern
	case symptom == classify.Failure:
		return serverErrorConcern(c, f)
	case f.GetRedirect() == 0 && strings.HasPrefix(f.GetCode(), "3"): // an older caller does not report where it leads
		return NoConcern
	case isLostRoute(f):
		return max(lostRouteConcern(f), rejectionConcern(f))
	}
	return rejectionConcern(f)
}

// isLostRoute reports whether a write has no handler, or a redirect leads nowhere.
func isLostRoute(f *donav1.FailedRoute) bool {
	noHandler := f.GetSymptom() == classify.NotFound.String() || f.GetCode() == "405"
	deadEnd := f.GetRedirect() == classify.ToItself || f.GetRedirect() == classify.ToLocalhost
	return deadEnd || noHandler && isWrite(classify.Method(f.GetRoute()))
}

// ownFailures are those that nothing but the canary explains.
func ownFailures(f *donav1.FailedRoute) uint32 {
	return f.GetFailures() - min(f.GetFailures(), f.GetSharedFailures()+f.GetColdFailures())
}

// chance is the probability of the route's own failures at its rate on stable, or at a higher one.
func chance(f *donav1.FailedRoute, minRate float64) float64 {
	rate := float64(f.GetStableFailures()) / float64(max(1, f.GetStableFailures()+f.GetStableSuccesses()))
	return math.Pow(max(rate, minRate), float64(ownFailures(f)))
}

// usedOnStable reports whether the route has been in regular use on stable during the rollout.
func usedOnStable(f *donav1.FailedRoute) bool { return f.GetStableSuccesses() >= provingFailures }

// notTheClients reports whether a broken client cannot explain the failures.
func notTheClients(f *donav1.FailedRoute) bool {
	return f.GetRegressedClients() > 0 || f.GetClients() >= minAffected
}

// serverErrorConcern is at least Likely after provingFailures, unless stable has failed alike.
func serverErrorConcern(c *donav1.Comparison, f *donav1.FailedRoute) Concern {
	own, probability := ownFailures(f), chance(f, meanRate(c.GetAll().GetStable(), classify.Failure))
	lasted := f.GetLastUnixMs()-f.GetFirstUnixMs() >= lastingTime.Milliseconds()
	notAnOutage := f.GetInterleaved() || lasted || f.GetRegressedClients() > 1
	notChance := own >= provingFailures && probability <= maxChance
	switch {
	case stableFailsAlike(c, f):
		return NoConcern
	case notChance && notTheClients(f) && notAnOutage:
		return Proven
	case f.GetFailures() >= provingFailures:
		return Likely
	case probability > doubtChance:
		return NoConcern
	case own >= doubtFailures && notTheClients(f):
		return Likely
	}
	return Possible
}

// stableFailsAlike reports whether the route has stopped working on stable too, or each failure
// was during an outage of stable, or came from a client that fails there too.
func stableFailsAlike(c *donav1.Comparison, f *donav1.FailedRoute) bool {
	stableFailures := find(c.GetAll().GetStable(), classify.Failure).GetRequests()
	if opinions := c.GetSecondOpinions(); len(opinions) > 0 {
		stableFailures += opinions[0].GetStableFailed()
	}
	allShared := f.GetSharedFailures() >= f.GetFailures() && stableFailures >= outageFailures
	return allShared || f.GetStableFailing() && !f.GetInterleaved()
}

// lostRouteConcern evaluates a response that neither an outage nor a user's mistake causes.
func lostRouteConcern(f *donav1.FailedRoute) Concern {
	own := ownFailures(f)
	switch {
	case f.GetStableFailing(), chance(f, 0) > maxChance:
		return NoConcern
	case own >= provingFailures && notTheClients(f):
		return Proven
	case own >= provingFailures, own >= doubtFailures && notTheClients(f):
		return Likely
	case notTheClients(f):
		return Possible
	}
	return NoConcern
}

// rejectionConcern evaluates a response that a wrong password, an invalid form, an expired session or
// a dead link causes too. It never holds a rollout.
func rejectionConcern(f *donav1.FailedRoute) Concern {
	own := ownFailures(f)
	mayBeBlocked := f.GetCode() == "403" && f.GetClients() == 1
	neverOnStable := f.GetStableFailures() == 0 && f.GetStableSuccesses() >= provingFailures
	// Some applications return 400 for an invalid form, so one client proves nothing.
	malformedWrite := f.GetCode() == "400" && isWrite(classify.Method(f.GetRoute()))
	newlyMalformed := malformedWrite && neverOnStable && f.GetRegressedClients() > 0
	oneClientRetries := f.GetClients() == 1 && own >= doubtFailures && own <= provingFailures
	switch {
	case newlyMalformed && oneClientRetries: // a new draw can find a second client in time
		return Possible
	case own < provingFailures:
		return NoConcern
	case own > provingFailures && newlyMalformed && f.GetRegressedClients() > 1:
		return Proven
	case f.GetRegressedFailures() >= provingFailures && !mayBeBlocked:
		return Proven
	case own >= 2*provingFailures && f.GetClients() >= minAffected && neverOnStable:
		return Proven
	case f.GetRegressedClients() > 0, neverOnStable:
		return Possible
	}
	return NoConcern
}

// trafficOf prefers the counts of a busy route, which include its visitors.
func trafficOf(c *donav1.Comparison, f *donav1.FailedRoute) *donav1.ComparedTraffic {
	for _, route := range c.GetRoutes() {
		if route.GetRoute() == f.GetRoute() && requestCounts(route, classify.ParseSymptom(f.GetSymptom())).showDifference() {
			return route
		}
	}
	cohort := func(affected, others uint32) *donav1.Cohort {
		count := &donav1.SymptomCount{Symptom: f.GetSymptom(), Code: f.GetCode(), Requests: uint64(affected)}
		return &donav1.Cohort{Requests: uint64(affected + others), Symptoms: []*donav1.SymptomCount{count}}
	}
	return &donav1.ComparedTraffic{Route: f.GetRoute(), Canary: cohort(f.GetFailures(), 0), Stable: cohort(f.GetStableFailures(), f.GetStableSuccesses())}
}

// describeFailedRoute describes a finding of certainFault.
func (f finding) describeFailedRoute(c *donav1.Comparison, canaryName, stableName string) (text string, basis *donav1.ComparedTraffic) {
	n, served := f.failed.GetFailures(), f.failed.GetStableSuccesses()
	basis = f.traffic
	switch {
	case requestCounts(f.subject(), f.symptom).showDifference():
		text, basis = f.describe(c, canaryName, stableName)
	case served > 0: // stable has the symptom so often that only the successes differ visibly
		text = fmt.Sprintf("%s; it responded normally to 0 of %d requests on %s, and %d of %d on %s",
			statement(basis, f.symptom), n, canaryName, served, served+f.failed.GetStableFailures(), stableName)
	default:
		text = fmt.Sprintf("%s for %d of %d requests on %s, and has worked on %s", statement(basis, f.symptom), n, n, canaryName, stableName)
	}
	if f.failed.GetRedirect() == classify.ToLocalhost {
		text += "; the redirect leads to localhost"
	}
	return text + explainHash(basis.GetRoute(), f.failed.GetLastUnixMs()), basis
}

// explainHash tells the reader how to find a page whose name is private. It is empty for other names.
func explainHash(page string, lastUnixMS int64) string {
	if !strings.Contains(page, "#") {
		return ""
	}
	last := time.UnixMilli(lastUnixMS).UTC().Format(time.TimeOnly)
	return fmt.Sprintf("; the hash stands for a query or a rarely used path, which your access log shows just before %s UTC", last)
}
