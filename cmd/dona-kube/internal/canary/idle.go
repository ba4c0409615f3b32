package canary

import (
	"fmt"
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// idleWait is how long the first step may lack requests before an Event reports it.
	idleWait = 20 * time.Second
	// rehearsalCheck is the name of the hosts' check. Its value is the number of pages that it compared.
	rehearsalCheck = "built-in rehearsal"
)

// getsNoRequests reports whether a rollout requires requests, and none seem to be coming.
func (w workload) getsNoRequests(r *donav1.RolloutStatus) bool {
	waitsForRequests := r.GetRequestsNeeded() > 0 && r.GetCanaryRequests() == 0
	if !waitsForRequests || r.TrafficBasisPoints == 0 {
		return false
	}
	if w.proxies.Enabled {
		return w.proxies.Idle
	}
	return r.StepIndex == 0 && r.DwellMs >= uint64(idleWait.Milliseconds())
}

// rehearsalOf returns nil if a rollout has no rehearsal.
func rehearsalOf(r *donav1.RolloutStatus) *donav1.AnalysisResult {
	at := slices.IndexFunc(r.GetAnalysis(), func(check *donav1.AnalysisResult) bool { return check.Name == rehearsalCheck })
	if at < 0 {
		return nil
	}
	return r.Analysis[at]
}

// rehearsed reports whether a rollout can end without requests.
func rehearsed(r *donav1.RolloutStatus) bool {
	check := rehearsalOf(r)
	return check.GetVerdict() == donav1.Verdict_VERDICT_PASS && check.GetValue() > 0
}

// idleActivity explains why a canary gets no requests, and how its rollout can end without them.
func (w workload) idleActivity(r *donav1.RolloutStatus) activity {
	cause := "only requests through dona proxy, the SDK or xDS count; " + w.joinAdvice()
	if w.proxies.Enabled {
		cause = "none has reached the proxies in its Service: callers that keep their connections stay on the stable pods, " +
			"scrapes and probes do not count, and a NetworkPolicy may block the proxies"
	}
	var remedy string
	switch {
	case rehearsed(r):
		remedy = "its rehearsal passed, and is enough if none arrive"
	case rehearsalOf(r) != nil:
		remedy = "its rehearsal is no evidence: " + withRehearsalAdvice(clip(rehearsalOf(r).Detail))
	case w.Annotations[settingsKey] != "":
		remedy = "to compare the versions without requests, add rehearse: true to the annotation " + settingsKey
	default:
		remedy = fmt.Sprintf("to compare the versions without requests, run: kubectl -n %s annotate deployment %s --overwrite '%s=rehearse: true'", w.Namespace, w.Name, settingsKey)
	}
	return activity{headline: "the canary gets no requests", detail: sentences(cause, remedy), waiting: true, problem: !rehearsed(r), lasting: true}
}

func (w workload) joinAdvice() string {
	return "to use the Service's own traffic, set services." + w.service + ".join in Dodona's chart, or route a website's requests to the proxy's Service"
}

// joinProblem omits that the proxies get no requests if the rollout does not depend on them.
func (w workload) joinProblem(r *donav1.RolloutStatus) string {
	if w.proxies.Idle && rehearsed(r) {
		return ""
	}
	return w.proxies.Problem
}
