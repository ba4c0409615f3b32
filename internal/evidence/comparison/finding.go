package comparison

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Concern is how strongly the evidence suggests that the canary is worse.
type Concern int

// The degrees of concern.
const (
	NoConcern  Concern = iota
	Possible           // worth waiting for more evidence
	Likely             // close to proven, or proven but perhaps only a cold start
	Widespread         // most canary requests are affected, but too few clients prove it
	Proven
)

// FailureLimit is the excess of failures that matters however many stable has.
const FailureLimit = 0.05

// The evidence that proves a difference. It grows with the number of tests of each kind: there
// are many routes, and the recent traffic is tested again every minute.
const (
	serviceEvidence = 2_000
	routeEvidence   = 500 // added to that for each route
	recentEvidence  = 1_000_000

	// These fractions of that evidence raise a concern.
	likelyFraction   = 1.0 / 20
	possibleFraction = 1.0 / 400
	// So does this fraction from requests, if most of the canary's clients are affected.
	suspectFraction = 1.0 / 200
)

const (
	// A difference matters if it exceeds its margin, and is minRatio times the baseline or
	// largeExcess above it.
	minRatio    = 1.5
	largeExcess = 0.2
	// uncontrolledMargin applies to failures and to the slow tail while stable has no traffic.
	uncontrolledMargin = 0.01
	// A proof requires this many affected clients and requests.
	minAffected         = 3
	minAffectedRequests = 5
	minResponses        = 15 // for rarelyNormal; fewer than a promotion requires

	// Callers that report no clients may have a few heavy ones. So a symptom other than a failure
	// must affect nearly all of their requests.
	unidentifiedMargin = 0.05
	nearlyAll          = 0.9
	// Below this share, a single client can make nearly all of the canary's requests.
	minUnidentifiedShare = FullShare / 5
)

// finding is the result of testing one symptom in one part of the traffic.
type finding struct {
	kind     findingKind
	traffic  *donav1.ComparedTraffic // what was tested
	symptom  classify.Symptom
	concern  Concern
	evidence float64 // log of the fraction of the required evidence
	// The rates that were compared, in which every client has the same weight.
	canaryRate, stableRate float64

	located *donav1.ComparedTraffic // where the fault lies, if not in traffic; see locate
}

// findingKind identifies the test behind a finding.
type findingKind int

const (
	higherRate findingKind = iota
	higherMedian
	doubledMedian
	slowTail // the traffic is Comparison.slowest
	fewNormalResponses
	afterMoves // the traffic's Canary is the visitors who changed variant, and Stable the others
)

// subject is the traffic that the finding's difference names.
func (f finding) subject() *donav1.ComparedTraffic { return cmp.Or(f.located, f.traffic) }

// controlled returns the periods in which both variants had clients.
func controlled(t *donav1.ComparedTraffic) []*donav1.ComparedPeriod {
	return slices.DeleteFunc(slices.Clone(t.GetPeriods()), func(p *donav1.ComparedPeriod) bool {
		return p.GetCanary().GetClients() == 0 || p.GetStable().GetClients() == 0
	})
}

// worstFinding tests every symptom in every part of the traffic.
func worstFinding(c *donav1.Comparison) (worst finding) {
	// A stable variant that is broken for most clients hides the ordinary errors of the service.
	if all := controlled(c.GetAll()); repaired(all, classify.Slow) > 0.5 && c.GetAll().GetCanary().GetClients() >= minAffected {
		return examine(c, c.GetAll(), classify.Failure)
	}
	for _, t := range append([]*donav1.ComparedTraffic{c.GetAll(), c.GetRecent(), c.GetUnidentified()}, c.GetRoutes()...) {
		for s := range classify.None {
			if f := examine(c, t, s); f.concern > worst.concern || f.concern == worst.concern && f.evidence > worst.evidence {
				worst = f
			}
		}
	}
	for _, f := range []finding{rarelyNormal(c), slowOverall(c), examineTail(c), doubled(c)} {
		if f.concern > worst.concern {
			worst = f
		}
	}
	if f := lostSessions(c); f.concern >= max(worst.concern, Possible) && worst.concern != Proven {
		return f
	}
	return worst
}

// slowOverall suspects a canary with a much higher median. With few clients, the variants may
// not have served the same routes yet.
func slowOverall(c *donav1.Comparison) finding {
	all := c.GetAll()
	if c.GetCold() || classify.Covers(c.GetAccepted(), classify.Slow.String()) || !slowAt(all, (*donav1.Cohort).GetP50Us) {
		return finding{}
	}
	return finding{kind: higherMedian, traffic: all, symptom: classify.Slow, concern: Possible}
}

// rarelyNormal suspects a canary that has given hardly any normal response, unlike stable. Its
// clients may get errors anyway, but nothing shows that it works.
func rarelyNormal(c *donav1.Comparison) finding {
	all := c.GetAll()
	canary, ofCanary := normalResponses(all.GetCanary(), c.GetAccepted())
	stable, ofStable := normalResponses(all.GetStable(), c.GetAccepted())
	if ofCanary < minResponses || stable < minAffected || canary/ofCanary > (1-nearlyAll)*stable/ofStable {
		return finding{}
	}
	f := finding{kind: fewNormalResponses, traffic: all, concern: Widespread}
	most := math.Inf(-1)
	for s := classify.NotFound; s < classify.Slow; s++ {
		if n := excess(all, s); n > most && !classify.Covers(c.GetAccepted(), s.String()) {
			f.symptom, most = s, n
		}
	}
	if onlyRepeats(all, f.symptom) {
		return finding{}
	}
	return f
}

// normalResponses counts among the requests that did not fail. It includes slow responses.
func normalResponses(c *donav1.Cohort, accepted []string) (normal, of float64) {
	of = float64(c.GetRequests()) - float64(find(c, classify.Failure).GetRequests())
	normal = of
	for s := classify.NotFound; s < classify.Slow; s++ {
		if !classify.Covers(accepted, s.String()) {
			normal -= float64(find(c, s).GetRequests())
		}
	}
	return normal, of
}

func examine(c *donav1.Comparison, t *donav1.ComparedTraffic, s classify.Symptom) finding {
	slightlySlower := s == classify.Slow && t != c.GetSlowest() && !muchSlower(t)
	absent := find(t.GetCanary(), s) == nil || slightlySlower
	fewClients := onlyBlocked(c, t, s) || onlyRepeats(t, s)
	if absent || fewClients || classify.Covers(c.GetAccepted(), difference(s, t.GetRoute())) {
		return finding{}
	}
	periods := controlled(t)
	if s == classify.Slow && !c.GetCold() {
		periods = slices.DeleteFunc(periods, (*donav1.ComparedPeriod).GetCold)
	}
	margin, required := margins[s].part, float64(serviceEvidence+routeEvidence*len(c.GetRoutes()))
	switch t {
	case c.GetAll():
		margin, required = margins[s].service, serviceEvidence
	case c.GetRecent():
		required = recentEvidence
	case c.GetSlowest():
		margin, required = suspectedTail, serviceEvidence
	case c.GetUnidentified():
		margin = margins[s].service
		if s != classify.Failure {
			margin = unidentifiedMargin
			periods = slices.DeleteFunc(periods, func(p *donav1.ComparedPeriod) bool { return p.GetBasisPoints() < minUnidentifiedShare })
		}
	}
	canary, baseline := rates(periods, s)
	perhapsOneClient := t == c.GetUnidentified() && s != classify.Failure && canary < nearlyAll
	overLimit := s == classify.Failure && canary-baseline >= max(margin, FailureLimit)
	if !matters(canary, baseline, margin) && !overLimit || perhapsOneClient {
		return finding{}
	}
	f := finding{traffic: t, symptom: s, evidence: clientEvidence(periods, s) - math.Log(required)}
	f.canaryRate, f.stableRate = meanRates(periods, s)
	suspect := affectsMostClients(periods, s) && requestEvidence(periods, s) >= math.Log(suspectFraction*required)
	affected := find(t.GetCanary(), s)
	// A canary that has just started may be slow and have a few errors.
	fewFailures := s == classify.Failure && canary-baseline < margins[s].part
	coldStart := c.GetCold() && (s == classify.Slow || fewFailures)
	switch {
	case coldStart && (suspect || f.evidence >= 0):
		f.concern = Likely
	case f.evidence >= 0 && atLevel(affected.GetClients(), 0) >= minAffected && affected.GetRequests() >= minAffectedRequests:
		f.concern = Proven
	case suspect && t.GetRoute() == "" && canary > 0.5:
		f.concern = Widespread
	case f.evidence >= math.Log(likelyFraction):
		f.concern = Likely
	case f.evidence >= math.Log(possibleFraction), suspect:
		f.concern = Possible
	default:
		return finding{}
	}
	f.concern = min(f.concern, concernBeyondBurst(affected, periods, s, margin))
	if f.concern == NoConcern {
		return finding{}
	}
	return f
}

// recurs reports whether the same clients have the symptom again and again, or would have it
// again after a new draw.
func (f finding) recurs() bool {
	affected := find(f.subject().GetCanary(), f.symptom)
	return f.kind == afterMoves || affected.GetRequests() >= 2*atLevel(affected.GetClients(), 0)
}

func matters(canary, baseline, margin float64) bool {
	return canary-baseline >= margin && (canary >= minRatio*baseline || canary-baseline >= largeExcess)
}

// muchSlower keeps a small slowdown from counting when it happens to move many responses
// across the threshold for slow ones.
func muchSlower(t *donav1.ComparedTraffic) bool {
	return slowAt(t, (*donav1.Cohort).GetP50Us) || slowAt(t, (*donav1.Cohort).GetP90Us)
}

// slowAt compares a percentile of the canary's latency with the same one of stable.
func slowAt(t *donav1.ComparedTraffic, percentile func(*donav1.Cohort) uint64) bool {
	return classify.IsSlow(time.Duration(percentile(t.GetCanary()))*time.Microsecond, time.Duration(percentile(t.GetStable()))*time.Microsecond)
}

// affectsMostClients reports whether, at some level, the share of affected clients is more
// than half higher on the canary.
func affectsMostClients(periods []*donav1.ComparedPeriod, s classify.Symptom) bool {
	for level := range levels {
		canary, stable := average(periods, func(c *donav1.Cohort) float64 {
			affected, unaffectedBefore := newlyAffected(c, s, level)
			return 1 - (unaffectedBefore-affected)/float64(c.GetClients())
		})
		if canary-stable > 0.5 {
			return true
		}
	}
	canary, baseline := rates(periods, s)
	return canary-baseline > 0.5
}

// withoutControl compares the canary while it has all traffic with stable's earlier calls. A
// difference may come from the load, an outage or other visitors, so it proves nothing. After
// a controlled period, only the symptoms that load can cause are considered.
func withoutControl(c *donav1.Comparison) finding {
	earlier := c.GetAll()
	if requestsOf(c.GetUnidentified()) > requestsOf(earlier) {
		earlier = c.GetUnidentified()
	}
	for _, p := range c.GetRecent().GetPeriods() {
		for s := range classify.None {
			excused := classify.Covers(c.GetAccepted(), s.String()) || onlyRepeats(c.GetRecent(), s)
			if p.GetBasisPoints() == FullShare && !excused && worseThanEarlier(p, earlier, s) {
				return finding{
					traffic: &donav1.ComparedTraffic{Canary: c.GetRecent().GetCanary(), Stable: earlier.GetStable()}, symptom: s, concern: Likely,
					canaryRate: meanRate(p.GetCanary(), s), stableRate: meanRate(earlier.GetStable(), s),
				}
			}
		}
	}
	return tailWithoutControl(c)
}

func worseThanEarlier(p *donav1.ComparedPeriod, earlier *donav1.ComparedTraffic, s classify.Symptom) bool {
	margin := 0.5
	if s == classify.Failure {
		margin = margins[s].part
	}
	differs := find(p.GetCanary(), s).GetRequests() >= minAffected && matters(meanRate(p.GetCanary(), s), meanRate(earlier.GetStable(), s), margin)
	if len(controlled(earlier)) == 0 {
		return differs
	}
	periods := []*donav1.ComparedPeriod{{Canary: p.GetCanary(), Stable: earlier.GetStable()}}
	causedByLoad := s == classify.Failure || s == classify.Slow && !p.GetCold()
	if differs && causedByLoad && requestEvidence(periods, s) >= math.Log(serviceEvidence) {
		return true
	}
	return s == classify.Failure && slightlyWorse(periods, s)
}

// slightlyWorse reports whether a symptom is at least uncontrolledMargin more common on the canary, for
// several clients and beyond one stall.
func slightlyWorse(periods []*donav1.ComparedPeriod, s classify.Symptom) bool {
	rest := withoutBurst(periods, s)
	canary, stable := requestRates(rest, s)
	several := atLevel(find(periods[0].GetCanary(), s).GetClients(), 0) >= minAffected
	return several && matters(canary, stable, uncontrolledMargin) && requestEvidence(rest, s) >= math.Log(serviceEvidence)
}
