package comparison

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Assessment accompanies the plugin's verdict, as its state. The plugin decides whether the
// canary is worse, and the host uses this to decide how long to wait for more evidence.
type Assessment struct {
	Concern    Concern `json:"concern,omitempty"`
	Difference string  `json:"difference,omitempty"` // behind the concern
	Recurring  bool    `json:"recurring,omitempty"`  // the same clients keep having it
	Ordinary   bool    `json:"ordinary,omitempty"`   // a user's own mistakes would explain it
	NoControl  bool    `json:"no_control,omitempty"` // the concern arose while stable had no traffic
	Slower     bool    `json:"slower,omitempty"`     // the concern is a median that has doubled
	Coverage   string  `json:"coverage,omitempty"`   // how much was measured

	Tolerated Tolerated `json:"tolerated,omitzero"`

	// These describe Comparison.suspected_routes. One user's refusals only set the first.
	Suspected    bool `json:"suspected,omitempty"`
	Failing      bool `json:"failing,omitempty"`       // one has failed in the last minute
	FailsAgain   bool `json:"fails_again,omitempty"`   // or is expected to fail again
	Corroborated bool `json:"corroborated,omitempty"`  // for several clients, and not on stable
	Untestable   bool `json:"untestable,omitempty"`    // so only a new draw can bring them to stable
	Testable     bool `json:"testable,omitempty"`      // a test can settle one soon
	ServerErrors bool `json:"server_errors,omitempty"` // a corroborated one has those

	Requests uint64 `json:"requests,omitempty"` // of both variants
	Clients  uint64 `json:"clients,omitempty"`
	Sticky   bool   `json:"sticky,omitempty"` // some clients are units

	// The canary's requests that did not fail, and its clients, while stable had traffic too.
	Compared        uint64 `json:"compared,omitempty"`
	ComparedClients uint64 `json:"compared_clients,omitempty"`
	// People is ComparedClients without those that have counted again after a draw. It is 0 without units.
	People uint64 `json:"people,omitempty"`
	// Failed is the requests that Compared leaves out because they failed. Only messages use it.
	Failed uint64 `json:"failed,omitempty"`
	// StableRequests and StableFailed are set with Failed, and count stable's requests in the same periods.
	StableRequests uint64 `json:"stable_requests,omitempty"`
	StableFailed   uint64 `json:"stable_failed,omitempty"`
}

const (
	maxStateLen = 1 << 10 // of the state that hosts share
	// maxCoverageLen keeps an Assessment within that.
	maxCoverageLen = 500
)

// ParseAssessment reads the plugin's state. Invalid state means that there is no evidence.
func ParseAssessment(state []byte) (a Assessment) {
	if json.Unmarshal(state, &a) != nil {
		return Assessment{}
	}
	return a
}

// Evaluate is the analysis plugin. It returns BREACH for a proven difference, MISSING for a
// suspected one or without evidence, and otherwise PASS. It does not read its earlier state.
func Evaluate(_ context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	c := req.GetComparison()
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING}
	if c == nil {
		reply.Detail = "no comparison: this plugin runs only as the compare gate"
		return reply, nil
	}
	a, f := assess(c, req.GetStepPercent(), req.GetStableVariant())
	var basis *donav1.ComparedTraffic
	switch route := decisiveRoute(c, f); {
	case route != nil:
		reply.Detail, basis = route.GetDetail(), trafficOf(c, route.GetRoute())
	case f.concern == NoConcern && a.Failing:
		reply.Detail, basis = "one or two users keep getting server errors from "+req.GetCanaryVariant(), c.GetRecent()
	case f.concern == NoConcern:
		reply.Detail = describeCoverage(c, a, req.GetStableVariant())
		basis = &donav1.ComparedTraffic{Canary: c.GetAll().GetCanary(), Stable: c.GetAll().GetStable()}
	case f.kind == afterMoves:
		reply.Detail, basis = f.describeMoves(req.GetCanaryVariant(), req.GetStableVariant()), c.GetAfterStable()
	default:
		reply.Detail, basis = f.describe(c, req.GetCanaryVariant(), req.GetStableVariant())
	}
	switch {
	case a.Concern == Proven:
		reply.Verdict = donav1.Verdict_VERDICT_BREACH
	case a.Concern == NoConcern && !a.Suspected && a.Compared > 0:
		reply.Verdict = donav1.Verdict_VERDICT_PASS
	}
	var err error
	if reply.Evidence, err = (protojson.MarshalOptions{UseProtoNames: true}).Marshal(basis); err != nil {
		return nil, err
	}
	reply.State, err = a.encode()
	if len(reply.State) > maxStateLen { // the host would discard all of it
		a.Failed, a.StableRequests, a.StableFailed = 0, 0, 0
		a.Tolerated = Tolerated{}
		reply.State, err = a.encode()
	}
	return reply, err
}

func (a Assessment) encode() ([]byte, error) {
	var state bytes.Buffer
	encoder := json.NewEncoder(&state)
	encoder.SetEscapeHTML(false) // or a route such as /a&b&c could exceed the state's limit
	err := encoder.Encode(a)
	return bytes.TrimSpace(state.Bytes()), err
}

// Assess returns the assessment that Evaluate puts in its state.
func Assess(c *donav1.Comparison, stepPercent uint32, stableName string) Assessment {
	a, _ := assess(c, stepPercent, stableName)
	return a
}

func assess(c *donav1.Comparison, stepPercent uint32, stableName string) (Assessment, finding) {
	if c == nil {
		return Assessment{}, finding{}
	}
	a, f := Measure(c, stableName), worstFinding(c)
	if f.concern != NoConcern {
		f.located = f.locate(c)
	}
	if f.concern != Proven && stepPercent == 100 {
		if uncontrolled := withoutControl(c); uncontrolled.concern != NoConcern {
			f, a.NoControl = uncontrolled, true
		}
	}
	if f.concern != NoConcern {
		a.Concern = f.concern
		a.Difference = difference(f.symptom, f.subject().GetRoute())
		// Lost sessions need new draws even if another test has more evidence of their symptom.
		a.Recurring = f.recurs() || f.kind == doubledMedian || lostSessions(c).concern >= Possible
		a.Slower = f.kind == doubledMedian
		a.Ordinary = mayBlock(f.symptom) && find(c.GetAll().GetCanary(), f.symptom).GetVisitors() == 1
	}
	if stepPercent == 100 && newClientFails(c) {
		a.Suspected, a.Failing = true, true
	}
	for _, route := range c.GetSuspectedRoutes() {
		a.Suspected = true
		if refusesOneUser(c, route) {
			continue
		}
		keepsComing := route.GetRecent() || route.GetRecurring()
		corroborated := keepsComing && route.GetCorroborated()
		a.FailsAgain = a.FailsAgain || keepsComing
		a.Failing = a.Failing || route.GetRecent()
		a.Corroborated = a.Corroborated || corroborated
		noTest := route.GetOlderCallers() || route.GetSymptom() == classify.Slow.String()
		a.Untestable = a.Untestable || corroborated && noTest
		a.Testable = a.Testable || route.GetTestable()
		a.ServerErrors = a.ServerErrors || corroborated && hasServerErrors(route)
	}
	if route := decisiveRoute(c, f); route != nil {
		a.Difference = difference(classify.ParseSymptom(route.GetSymptom()), route.GetRoute())
		if len(route.GetShapes()) > 0 {
			a.Difference = shape.Difference(route.Shapes[0], route.GetRoute())
		}
		if route.GetProven() {
			a.Concern = Proven
		}
	}
	return a, f
}

// refusesOneUser reports whether a route's failures can never cause a rollback, so that waiting is of no
// use. The next user may fail too if the canary has had no other, or if the route has never worked on the
// canary while stable keeps serving it.
func refusesOneUser(c *donav1.Comparison, route *donav1.SuspectedRoute) bool {
	mayRefuseAll := slices.ContainsFunc(c.GetFailedRoutes(), func(f *donav1.FailedRoute) bool {
		return f.GetRoute() == route.GetRoute() && f.GetSymptom() == route.GetSymptom() && f.GetInterleaved()
	})
	onlyUser := c.GetAll().GetCanary().GetVisitors() == 1
	return judge.RefusesOneClient(route) && !mayRefuseAll && !onlyUser
}

func hasServerErrors(route *donav1.SuspectedRoute) bool {
	return route.GetSymptom() == classify.Failure.String()
}

// FailsOnlyOnCanary reports whether a route keeps giving its users server errors, and works on stable.
func FailsOnlyOnCanary(route *donav1.SuspectedRoute) bool {
	return hasServerErrors(route) && route.GetWorksOnStable()
}

// decisiveRoute returns the most suspected route, unless the rate tests have as much to report.
func decisiveRoute(c *donav1.Comparison, rates finding) *donav1.SuspectedRoute {
	if len(c.GetSuspectedRoutes()) == 0 || rates.concern == Proven {
		return nil
	}
	if first := c.SuspectedRoutes[0]; first.GetProven() || rates.concern <= Possible {
		return first
	}
	return nil
}

// trafficOf returns the counts of a busy route, or else those of the service.
func trafficOf(c *donav1.Comparison, name string) *donav1.ComparedTraffic {
	for _, route := range c.GetRoutes() {
		if route.GetRoute() == name {
			return route
		}
	}
	return c.GetAll()
}

// Measure returns the amount of evidence, and what it tolerates. It reports no concern.
func Measure(c *donav1.Comparison, stableName string) (a Assessment) {
	for _, t := range []*donav1.ComparedTraffic{c.GetAll(), c.GetUnidentified()} {
		a.Requests += requestsOf(t)
		a.Clients += t.GetCanary().GetClients() + t.GetStable().GetClients()
		a.Sticky = a.Sticky || hasUnits(t)
		var clients uint64
		for _, p := range controlled(t) {
			// If the busy clients are all on the canary, most of its requests have no counterpart.
			share := uint64(min(p.GetBasisPoints(), FullShare-1))
			counterparts := 2 * p.GetStable().GetRequests() * max(1, share/(FullShare-share))
			a.Compared += min(p.GetCanary().GetRequests()-find(p.GetCanary(), classify.Failure).GetRequests(), counterparts)
			a.Failed += find(p.GetCanary(), classify.Failure).GetRequests()
			a.StableRequests += p.GetStable().GetRequests()
			a.StableFailed += find(p.GetStable(), classify.Failure).GetRequests()
			clients += p.GetCanary().GetClients()
		}
		a.ComparedClients += min(clients, t.GetCanary().GetClients())
	}
	if a.Failed == 0 {
		a.StableRequests, a.StableFailed = 0, 0
	}
	if a.Sticky {
		a.People = min(a.ComparedClients, a.Compared) // some clients may have no request that was compared
		if n := c.GetAll().GetCanary().GetVisitors(); n > 0 {
			a.People = min(a.People, n)
		}
	}
	a.Tolerated = findTolerated(c)
	coverage := describeCoverage(c, a, stableName)
	a.Coverage = coverage[:min(len(coverage), maxCoverageLen)]
	return a
}
