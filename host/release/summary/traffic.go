package summary

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file describes what the requests to a new version, and its output, have shown.

func isAboutRoute(c *statev1.Concern) bool {
	return c.Kind == statev1.Concern_KIND_ROUTE || c.Kind == statev1.Concern_KIND_SHAPE
}

func continues(c *statev1.Concern) bool { return isAboutRoute(c) && c.EndedUnix == 0 }

// routesOf returns the matching concerns about one variant. Two releases can overlap.
func (in *Input) routesOf(match func(*statev1.Concern) bool) []*statev1.Concern {
	all := in.concerns(match)
	return slices.DeleteFunc(slices.Clone(all), func(c *statev1.Concern) bool { return c.Variant != all[0].Variant })
}

// aboutRoutes begins the finding of some concerns. Each is a topic while it continues.
func (in *Input) aboutRoutes(level donav1.ReleaseSummary_Level, routes []*statev1.Concern) *finding {
	f := &finding{level: level, variant: routes[0].Variant, now: []string{in.serving()}, secondary: true}
	f.past = routeClause(routes[0], verbOf(symptomOf(routes[0])).past)
	for _, c := range routes {
		f.evidence = append(f.evidence, routeEvidence(c))
		f.failing = f.failing || failsUsers(c)
		if continues(c) {
			f.topics = append(f.topics, topic(level, delayOf(c), c.Variant, identityOf(c)))
			f.aboutRoutes = true
		}
	}
	if hint := hashHint(cmp.Or(routes[0].Subject, cmp.Or(routes[0].Routes...))); hint != "" {
		f.evidence = slices.Insert(f.evidence, 1, &evidence{Label: "Hash", Text: hint})
	}
	return f
}

// identityOf stays the same when a route's hash gives way to its name.
func identityOf(c *statev1.Concern) string {
	if c.Subject == "" {
		return ""
	}
	_, page := splitDifference(c.Difference)
	_, query := classify.SplitPage(page)
	return fmt.Sprint(classify.RouteHash(page), query)
}

func delayOf(c *statev1.Concern) time.Duration {
	awaitsControl := !c.Shared && c.Obstacle == "" && c.ControlWorked < 2
	if awaitsControl {
		return controlDelay
	}
	return routeDelay
}

func hashHint(route string) string {
	switch {
	case strings.Contains(route, " /#"):
		return "the proxy's log has its path"
	case strings.Contains(route, "?#") && !strings.HasSuffix(route, ")"): // a GraphQL operation has its name
		return "it stands for a query"
	}
	return ""
}

// acceptRoute offers to accept only what the headline names. Nobody intends a fault of the whole service.
func (in *Input) acceptRoute(c *statev1.Concern) *action {
	if c.Subject == "" {
		return in.report(c.Variant)
	}
	return in.accept("Accept as intended", c.Variant, c.Difference)
}

func symptomOf(c *statev1.Concern) string {
	if c.Kind != statev1.Concern_KIND_SHAPE {
		return c.Symptom
	}
	symptom, _ := splitDifference(c.Difference)
	return symptom
}

// routeClause is clause for a concern. One about the whole service keeps the names of its routes.
func routeClause(c *statev1.Concern, predicate string) string {
	if len(c.Routes) > 1 {
		return c.Routes[0] + andOthers(len(c.Routes), "route") + " " + ofRequests(predicate)
	}
	return clause(cmp.Or(c.Subject, cmp.Or(c.Routes...)), predicate)
}

// mergedRoutes names the routes of a concern about the whole service, at the end of a headline.
func mergedRoutes(c *statev1.Concern) string {
	if c.Subject != "" || len(c.Routes) == 0 {
		return ""
	}
	return ": " + c.Routes[0] + andOthers(len(c.Routes), "route")
}

func forUsers(c *statev1.Concern) string {
	if c.Clients == 0 {
		return ""
	}
	return " for " + count(c.Clients, "user")
}

func alsoRoutes(routes []*statev1.Concern) string {
	if len(routes) < 2 {
		return ""
	}
	return fmt.Sprintf(" (worst of %d routes)", len(routes))
}

func routeEvidence(c *statev1.Concern) *evidence {
	e := &evidence{Label: cmp.Or(c.Subject, "All routes")}
	if c.Kind == statev1.Concern_KIND_SHAPE {
		e.Text = c.Detail
		return e
	}
	symptom := classify.ParseSymptom(c.Symptom)
	predicate := ofRequests(classify.Predicate(symptom, c.Code))
	e.Text = fmt.Sprintf("%s: %d of %s %s", c.Variant, c.Failed, count(c.Failed+c.Worked+c.OtherErrors, "request"), predicate)
	e.Text += andOtherErrors(c.OtherErrors)
	if c.Sampled {
		e.Text += ", in a sample"
	}
	onControl, didLikewise := c.ControlFailed+c.ControlWorked+c.ControlOtherErrors, "failed"
	if symptom == classify.Slow {
		didLikewise = "were slow or failed"
	}
	switch {
	case c.Shared && c.ControlFailed > 0:
		e.OldText = fmt.Sprintf("%s: %d of %s %s too", c.Control, c.ControlFailed, count(onControl, "request"), didLikewise)
		e.OldText += andOtherErrors(c.ControlOtherErrors)
	case c.Shared:
		e.OldText = c.Control + ": failed at that time too"
	case onControl > 0:
		e.OldText = fmt.Sprintf("%s: %d of %s worked", c.Control, c.ControlWorked, count(onControl, "request"))
	case c.WorkedBefore:
		e.OldText = c.Control + ": worked before; not compared yet"
	default:
		e.OldText = c.Control + ": no result"
	}
	return e
}

func andOtherErrors(n uint32) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(", and %d had another error", n)
}

func (in *Input) worseRoutes() *finding {
	routes := in.routesOf(func(c *statev1.Concern) bool { return continues(c) && !c.Shared && c.Excuse == "" })
	if len(routes) == 0 {
		return nil
	}
	worst := routes[0]
	f := in.aboutRoutes(warning, routes)
	f.headline = clause(worst.Subject, verbOf(symptomOf(worst)).present) + " on " + worst.Variant + forUsers(worst) + alsoRoutes(routes) + mergedRoutes(worst)
	f.attention = true
	untested := worst.ControlWorked+worst.ControlFailed == 0
	failsAsWhole := in.Replaced.GetFailingSuccessor() == worst.Variant && in.Replaced.GetRates().GetOldCalls() > 0
	serverErrors := worst.Subject == "" && worst.Symptom == classify.Failure.String()
	if untested && failsAsWhole && serverErrors {
		f.evidence[0].OldText = successorEvidence(in.Replaced).OldText
	}
	f.now = append(f.now, in.nextStep(worst))
	if worst.Tested {
		f.testedOn = worst.Control
	}
	in.offerWayBack(f, worst.Predecessor)
	f.actions = append(f.actions, in.acceptRoute(worst))
	return f
}

// nextStep says what the host does about a route that looks worse.
func (in *Input) nextStep(c *statev1.Concern) string {
	inSteps := in.live() && c.Variant == in.canary()
	switch {
	case c.Obstacle != "":
		return "Dodona will not roll back, because " + c.Obstacle
	case c.Tested && in.OwnGate && inSteps:
		return "Users who try again get " + c.Control + ", and your own check decides about a rollback"
	case c.Tested:
		return "Users who try again get " + c.Control + ", and Dodona rolls back if it works"
	case c.Variant == in.canary() && in.Rollout.GetState() == donav1.RolloutStatus_STATE_HOLDING:
		return "The release is on hold, without proof for a rollback"
	}
	return "Dodona has no proof yet, and keeps watching"
}

func (in *Input) sharedFaults() *finding {
	routes := in.routesOf(func(c *statev1.Concern) bool { return continues(c) && c.Shared })
	if len(routes) == 0 {
		return in.sharedBreach()
	}
	worst := routes[0]
	f := in.aboutRoutes(notice, routes)
	f.headline = clause(worst.Subject, verbOf(symptomOf(worst)).present) + " on both versions" + forUsers(worst) + alsoRoutes(routes) + mergedRoutes(worst)
	advice := sharedAdvice
	if mayBeLogout := worst.Symptom == classify.Denied.String() || worst.Symptom == classify.Redirect.String(); mayBeLogout {
		advice = "The release is the cause only if it has logged users out, so check that both versions share their sessions"
	}
	f.now = append(f.now, advice)
	f.actions = []*action{in.report(worst.Variant)}
	return f
}

const sharedAdvice = "The cause is probably not this release, so check what both versions depend on"

func (in *Input) excusedRoutes() *finding {
	routes := in.routesOf(func(c *statev1.Concern) bool { return continues(c) && c.Excuse != "" && !c.Shared })
	if len(routes) == 0 {
		return nil
	}
	worst := routes[0]
	f := in.aboutRoutes(notice, routes)
	f.headline = clause(worst.Subject, verbOf(symptomOf(worst)).present) + " on " + worst.Variant + forUsers(worst) + alsoRoutes(routes) + mergedRoutes(worst)
	f.minor = true
	f.now = append(f.now, worst.Excuse, "Dodona keeps watching")
	f.actions = []*action{in.acceptRoute(worst)}
	return f
}

// endedFailures keeps a route on display after its alarm. Its users may only have given up.
func (in *Input) endedFailures() *finding {
	routes := in.routesOf(func(c *statev1.Concern) bool { return isAboutRoute(c) && c.EndedUnix != 0 })
	if len(routes) == 0 {
		return nil
	}
	worst := routes[0]
	f := in.aboutRoutes(notice, routes)
	f.minor = true
	where := " on " + worst.Variant
	if worst.Shared {
		where = " on both versions"
	}
	f.headline = clause(worst.Subject, verbOf(symptomOf(worst)).past) + where + " until " + clock(worst.EndedUnix) + mergedRoutes(worst)
	switch {
	case worst.Recovered:
		f.now = append(f.now, "Requests have worked since")
	case worst.Shared:
		f.now = append(f.now, "None has failed since")
	default:
		f.now = append(f.now, "No such request has come since, so try one")
	}
	if !worst.Shared && !worst.Recovered {
		in.offerWayBack(f, worst.Predecessor)
		f.actions = append(f.actions, in.acceptRoute(worst))
	}
	return f
}

// routesExplain reports whether the warnings about routes describe a successor's failures well enough.
func (in *Input) routesExplain(standby *statev1.VariantRecord) bool {
	routes := in.concerns(continues)
	aboutService := slices.ContainsFunc(routes, func(c *statev1.Concern) bool { return c.Subject == "" && c.Excuse == "" })
	return aboutService || len(routes) > 0 && !standby.GetRates().GetSpread()
}

func successorEvidence(standby *statev1.VariantRecord) *evidence {
	rates := standby.GetRates()
	result := cmp.Or(standby.FailingSymptom, "far more of its latest requests failed than before its promotion")
	onStandby := "not compared yet"
	if rates.GetFailed() > 0 && standby.FailingSymptom == "" {
		result = failureRate(rates.Failed, rates.Calls)
		if rates.Sampled {
			result += ", in a sample"
		}
		if rates.OldCalls > 0 {
			onStandby = failureRate(rates.OldFailed, rates.OldCalls) + " before"
		}
	}
	return &evidence{Label: "All routes", Text: standby.FailingSuccessor + ": " + result, OldText: standby.Variant + ": " + onStandby}
}

func failureRate(failed, calls uint64) string {
	percent := strconv.FormatFloat(math.Round(1000*float64(failed)/float64(calls))/10, 'f', -1, 64)
	return fmt.Sprintf("%d of %s failed (%s%%)", failed, count(calls, "request"), percent)
}

// failingSuccessor applies if no route explains the failures, for example without the compare gate.
func (in *Input) failingSuccessor() *finding {
	standby := in.Replaced
	if standby == nil || !in.describes(standby.FailingSuccessor, standby.Variant) || in.routesExplain(standby) {
		return nil
	}
	variant, symptom := standby.FailingSuccessor, standby.FailingSymptomName
	f := &finding{
		level: warning, variant: variant, attention: true, failing: symptom != classify.Slow.String(), secondary: true,
		evidence: []*evidence{successorEvidence(standby)},
		now:      []string{in.serving(), "Dodona has no proof that the release is the cause"},
		topics:   []Topic{topic(warning, controlDelay, variant, "")},
		past:     clause("", verbOf(symptom).past),
	}
	switch {
	case standby.FailingSymptom == "":
		f.headline, f.past = variant+" is failing requests", "requests failed"
	case symptom == classify.Slow.String():
		f.headline = variant + " is slow"
	default:
		f.headline = clause("", verbOf(symptom).present) + " on " + variant
	}
	isNewest, checksRun := variant == in.canary(), in.Status.GetAfterPromotion().GetState() == donav1.AfterPromotionStatus_STATE_RUNNING
	if isNewest && !checksRun && !comparegate.Selected(in.Rollout.GetSpec()) {
		f.now = append(f.now, "It will not roll back by itself, because that requires the compare gate")
	}
	predecessor := standby.Variant
	if isNewest && slices.Contains(in.Status.GetAccepted(), comparison.Migration) {
		predecessor = ""
	}
	in.offerWayBack(f, predecessor)
	f.actions = append(f.actions, in.report(variant))
	return f
}

// outage has no topic, because the callers' tracker raises that alarm.
func (in *Input) outage() *finding {
	o := in.Outage
	routes := in.concerns(continues)
	if o == nil && len(routes) == 0 && in.inOutage() {
		result := fmt.Sprintf("%d of %s failed", in.Recent.Bad, count(in.Recent.Total, "request"))
		return &finding{
			level: failed, variant: in.current(), headline: "most requests fail on both versions", attention: true,
			evidence: []*evidence{{Label: "Last minute", Text: result}}, now: []string{in.serving(), sharedAdvice},
		}
	}
	hasOwnFault := slices.ContainsFunc(routes, func(c *statev1.Concern) bool { return !c.Shared })
	if o == nil || hasOwnFault {
		return nil
	}
	advice := "Check the application's logs and its dependencies"
	if len(routes) > 0 {
		advice = sharedAdvice
	}
	result := fmt.Sprintf("%d of the last %s failed or found no instance", o.Failed+o.Unroutable, count(o.Requests, "request"))
	return &finding{
		level: failed, variant: in.current(), headline: "almost all requests fail", attention: true,
		evidence: []*evidence{{Label: "Since " + clock(o.SinceUnix), Text: result, OldText: "no other version is known to work"}},
		now:      []string{in.serving(), advice},
	}
}

func (in *Input) uncaughtErrors() *finding {
	printed := in.routesOf(func(c *statev1.Concern) bool { return c.Kind == statev1.Concern_KIND_UNCAUGHT_ERROR })
	if len(printed) == 0 {
		return nil
	}
	variant := printed[0].Variant
	f := &finding{level: notice, variant: variant, headline: variant + " has printed " + count(len(printed), "new uncaught error"), secondary: true, minor: true}
	for _, c := range printed {
		f.evidence = append(f.evidence, &evidence{Label: "New error", Text: c.Subject + ", " + times(c.Failed), OldText: c.Control + ": never"})
		if c.EndedUnix == 0 {
			f.topics = append(f.topics, topic(notice, errorDelay, variant, "uncaught errors"))
		}
	}
	advice := "No route keeps failing, so look it up in the log when you have time"
	if in.Recent.Bad > 0 {
		advice = fmt.Sprintf("%d of %s failed in the last minute, so look it up in the log", in.Recent.Bad, count(in.Recent.Total, "request"))
	}
	if in.worker() {
		advice = "An error that keeps occurring during the steps rolls it back, so look it up in the log"
	}
	f.now = []string{in.serving(), advice}
	f.actions = []*action{in.accept("Accept this error", variant, printed[0].Difference), in.report(variant)}
	return f
}

// fromText describes an alarm of which only the text is known.
func (in *Input) fromText(text string) *finding {
	headline := firstClause(text)
	return &finding{
		level: warning, variant: in.current(), headline: headline, attention: true, now: []string{in.serving()},
		actions: []*action{in.report(in.current())}, topics: []Topic{topic(warning, routeDelay, headline)},
	}
}
