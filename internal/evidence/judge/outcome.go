// Package judge decides whether a route is worse on a new version than on the old one. The same
// record and rule apply during a rollout's steps, its standby time and its bake, and to the old
// version after a rollback. It works with a handful of users; package comparison tests the rates
// of busy services.
//
// A [Record] has the recent outcomes. [Record.Evaluate] is pure, and has two stages:
//
//   - A suspicion compares the new version with the old one's past. It causes a warning, and a test
//     if several clients are affected. See suspicion.go.
//   - A proof compares it with the old version's responses to the same clients, at the same time.
//     Only a proof causes a rollback. See proof.go, and retries.go for which attempts are comparable.
//
// Both stages are applied to all clients together, and again to those that keep failing. See lockout.go.
package judge

import (
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A request that its client gave up on has failed if it took hangFactor times as long as usual.
const hangFactor = 10

// Outcome is one sampled call.
type Outcome struct {
	Old      bool // an earlier version served it
	Symptom  classify.Symptom
	Code     string
	Latency  time.Duration
	Ended    time.Time // by the caller's clock, in whole seconds
	Received time.Time // by the host's clock
	Sample   *donav1.CallSample

	WorkedBefore bool // the page did, on an earlier version
	Uncompared   bool // the other version has no matching call in the region that served it, so it proves nothing
	Distant      bool // it left its caller's region, unlike the other version's calls, so it is never slow
}

// Served reports whether the outcome shows that its page works.
func (o Outcome) Served() bool {
	worked := o.Symptom == classify.None || o.Symptom == classify.Empty || o.submitsForm()
	return worked && !o.Sample.GetForeignAsset()
}

// IsWrite reports whether the request's method changes data.
func (o Outcome) IsWrite() bool { return classify.IsWrite(o.Sample.GetRoute()) }

func (o Outcome) submitsForm() bool {
	return o.Symptom == classify.Redirect && classify.SubmitsForm(o.Sample.GetRoute(), o.Sample.GetRedirect())
}

// meaningless reports whether the outcome says nothing about the version that served it.
func (o Outcome) meaningless(usual row) bool {
	if o.Code == classify.Abandoned { // clients also give up on long polls
		return usual.median() == 0 || o.Latency < max(hangFactor*usual.median(), classify.MinHang)
	}
	rateLimited := o.Code == "429" && o.Symptom != classify.Failure
	unknownTarget := o.Symptom == classify.Redirect && o.Sample.GetRedirect() == 0 // reporting it is optional
	noPage := o.Sample.GetRoute() == "" || o.Sample.GetForeignAsset()
	return rateLimited || unknownTarget || noPage
}

// rejectsScanner reports whether the outcome is a refusal of a request that anybody could send.
func (o Outcome) rejectsScanner() bool {
	public := o.Sample.GetAnonymousRead() || classify.IsHidden(o.Sample.GetRoute())
	return public && isRefusal(o.Symptom)
}

// refusesCredentials reports whether the outcome is a 4xx response to a request that may have had
// credentials. A caller that does not tell may have sent any.
func (o Outcome) refusesCredentials() bool {
	return isClientStatus(o.Symptom) && !o.Sample.GetMissing() && !o.Sample.GetWithoutCredentials()
}

// isClientStatus reports whether a symptom stands for a 4xx status, or for such a gRPC code.
func isClientStatus(s classify.Symptom) bool {
	return s == classify.NotFound || s == classify.ClientError || s == classify.Denied
}

func (o Outcome) person() uint32 { return classify.Client(o.Sample) }

// isRefusal reports whether a healthy version may respond with a symptom to a user's mistake, or on purpose.
func isRefusal(s classify.Symptom) bool {
	switch s {
	case classify.NotFound, classify.ClientError, classify.Denied, classify.Redirect, classify.GraphQLError:
		return true
	default:
		return false
	}
}

// isApplicationError distinguishes an exception from the responses of a process that is starting,
// stalled or overloaded.
func isApplicationError(code string) bool {
	switch code {
	case "500", "501", "Internal", "Unknown", "Unimplemented":
		return true
	}
	return false
}

// A scope is a page, a route with all of its pages, or the whole service. Anonymous reads have
// scopes of their own, because what a monitor gets says nothing about a user who is logged in.
type scope struct {
	route     uint32 // a hash; 0 = the service
	query     uint32 // 0 = the route
	anonymous bool
	shape     uint32 // see shapes.go; 0 = the responses as a whole
}

func (s scope) key() uint32 {
	key := s.route ^ s.query*0x9e3779b1 ^ s.shape
	if s.anonymous {
		return ^key
	}
	return key
}

func (s scope) wholeRoute() scope { return scope{route: s.route, anonymous: s.anonymous} }

// contains reports whether another scope is a part of this one.
func (s scope) contains(other scope) bool {
	isWider := s == scope{} || s == other.wholeRoute()
	return isWider && s != other && other.shape == 0
}

func (o Outcome) page() scope {
	return scope{
		route:     classify.Hash(o.Sample.GetRoute()),
		query:     max(classify.SampleQuery(o.Sample), classify.NoQuery),
		anonymous: o.Sample.GetAnonymousRead(),
	}
}
