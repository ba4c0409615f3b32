package comparison

import (
	"bytes"
	"context"
	"encoding/json"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/classify"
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
	Coverage   string  `json:"coverage,omitempty"`   // how much was measured

	Requests uint64 `json:"requests,omitempty"` // of both variants
	Clients  uint64 `json:"clients,omitempty"`
	Sticky   bool   `json:"sticky,omitempty"` // some clients are units

	// The canary's requests that did not fail, and its clients, while stable had traffic too.
	Compared        uint64 `json:"compared,omitempty"`
	ComparedClients uint64 `json:"compared_clients,omitempty"`
}

// maxCoverageLen keeps an Assessment within the 1 KiB of state that hosts share.
const maxCoverageLen = 500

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
		reply.Detail = "no comparison: select this plugin with gate: compare or --gate compare"
		return reply, nil
	}
	a, f := assess(c, req.GetStepPercent(), req.GetStableVariant())
	var basis *donav1.ComparedTraffic
	switch {
	case f.concern == NoConcern:
		reply.Detail = describeCoverage(c, a, req.GetStableVariant())
		basis = &donav1.ComparedTraffic{Canary: c.GetAll().GetCanary(), Stable: c.GetAll().GetStable()}
	case f.kind == differingPairs:
		reply.Detail, basis = f.describePairs(c, req.GetCanaryVariant(), req.GetStableVariant()), c.GetAll()
	case f.kind == onlyFailed:
		reply.Detail, basis = f.describeFailedRoute(c, req.GetCanaryVariant(), req.GetStableVariant())
	case f.kind == afterMoves:
		reply.Detail, basis = f.describeMoves(req.GetCanaryVariant(), req.GetStableVariant()), c.GetAfterStable()
	default:
		reply.Detail, basis = f.describe(c, req.GetCanaryVariant(), req.GetStableVariant())
	}
	switch {
	case f.concern == Proven:
		reply.Verdict = donav1.Verdict_VERDICT_BREACH
	case f.concern == NoConcern && a.Compared > 0:
		reply.Verdict = donav1.Verdict_VERDICT_PASS
	}
	var err error
	if reply.Evidence, err = (protojson.MarshalOptions{UseProtoNames: true}).Marshal(basis); err != nil {
		return nil, err
	}
	var state bytes.Buffer
	encoder := json.NewEncoder(&state)
	encoder.SetEscapeHTML(false) // or a route such as /a&b&c could exceed the state's limit
	err = encoder.Encode(a)
	reply.State = bytes.TrimSpace(state.Bytes())
	return reply, err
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
	paired, certain := worstPairs(c), certainFault(c)
	if paired.concern > f.concern {
		f = paired
	}
	if certain.concern > f.concern {
		f = certain
		f.located = f.locate(c)
	}
	// The last step would not wait for a proof.
	a.NoControl = f.concern != Proven && max(paired.concern, certain.concern) == Likely && stepPercent == 100
	if f.concern != Proven && stepPercent == 100 {
		if uncontrolled := withoutControl(c); uncontrolled.concern != NoConcern {
			f, a.NoControl = uncontrolled, true
		}
	}
	if f.concern != NoConcern {
		a.Concern = f.concern
		a.Difference = difference(f.symptom, f.subject().GetRoute())
		// Lost sessions need new draws even if another test has more evidence of their symptom.
		a.Recurring = f.recurs() || lostSessions(c).concern >= Possible
		a.Ordinary = explainedByMistakes(c, f)
	}
	return a, f
}

// Measure returns only the amount of evidence. It tests nothing, so it reports no concern.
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
			clients += p.GetCanary().GetClients()
		}
		a.ComparedClients += min(clients, t.GetCanary().GetClients())
	}
	coverage := describeCoverage(c, a, stableName)
	a.Coverage = coverage[:min(len(coverage), maxCoverageLen)]
	return a
}
