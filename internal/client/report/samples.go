package report

import (
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// maxSamples is how many of a batch's calls can have a sample.
const maxSamples = 512

// Sample has the fields of donav1.CallSample.
type Sample struct {
	Route, Operation        string
	Handler, Network        uint32
	Standing                donav1.ClientStanding
	Client, Visitor, Source uint32
	Query, RedirectRoute    uint32
	Redirect                donav1.RedirectKind
	Share                   uint16
	Shapes                  []*donav1.ShapeObservation

	Selected bool // false = the call has no sample

	Pinned, Empty, ForeignAsset                         bool
	Missing, GraphQLErrors, PageWithoutSticky, OpenPage bool
	AnonymousRead, WorksOnStable, WorkedForClient       bool
	Credentials, Test, Uncounted, SharedRoute           bool
	Repetition, OwnPage, WithoutCredentials             bool
}

// sampledCall is a call that is reported individually.
type sampledCall struct {
	callKey
	Sample
}

// Sampled is Outcome for a call with a sample. If the batch is full, the call is
// reported without the sample, or not at all if it is uncounted.
func (r *Reporter) Sampled(p *decide.Program, endpoint int32, o Outcome, s Sample) (added bool) {
	added = r.addSample(sampledCall{Sample: s, callKey: callKey{
		program: p, endpoint: endpoint, success: o.Success, latency: round(uint64(microseconds(o.Latency))),
		second: time.Now().Unix(), code: clean(o.Code, maxCode), route: o.Route,
	}})
	if !added && !s.Uncounted {
		r.Outcome(p, endpoint, o)
	}
	return added
}

// addSample waits for the batch, which is only ever locked for work in memory. Few calls have a
// sample, and the request's own decision may have woken the goroutine that has the lock.
func (r *Reporter) addSample(call sampledCall) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.next
	if len(g.samples) == maxSamples || g.callItems() > maxCalls/2 {
		return false
	}
	if g.samples = append(g.samples, call); len(g.samples) == 1 {
		g.prompt = true
		signal(r.due)
	}
	return true
}

func (s Sample) proto() *donav1.CallSample {
	return &donav1.CallSample{
		BasisPoints: uint32(s.Share), Client: s.Client, Route: clean(s.Route, classify.MaxRouteLen),
		Pinned: s.Pinned, Empty: s.Empty, RedirectLoop: s.Redirect == classify.ToItself, ForeignAsset: s.ForeignAsset,
		Missing: s.Missing, GraphqlErrors: s.GraphQLErrors, Visitor: s.Visitor, Source: s.Source, PageWithoutSticky: s.PageWithoutSticky,
		OpenPage: s.OpenPage, Query: s.Query, Redirect: s.Redirect, RedirectRoute: s.RedirectRoute,
		AnonymousRead: s.AnonymousRead, WorksOnStable: s.WorksOnStable, WorkedForClient: s.WorkedForClient,
		Handler: s.Handler, Operation: s.Operation, Network: s.Network, Standing: s.Standing,
		Credentials: s.Credentials, Test: s.Test, Uncounted: s.Uncounted, SharedRoute: s.SharedRoute, Shapes: s.Shapes,
		Repetition: s.Repetition, OwnPage: s.OwnPage, WithoutCredentials: s.WithoutCredentials,
	}
}

// Symptom classifies a sampled call as the hosts do.
func (s Sample) Symptom(code string, failed bool) classify.Symptom {
	if !failed && classify.SubmitsForm(s.Route, s.Redirect) {
		return classify.None
	}
	return classify.Call(&donav1.CallOutcome{Code: code, Sample: s.proto()}, failed)
}

// ShapeSymptom names the change of shape that a response has, or is empty.
func (s Sample) ShapeSymptom() string {
	for _, seen := range s.Shapes {
		if seen.Change != nil {
			return shape.Symptom(seen.Change)
		}
	}
	return ""
}
