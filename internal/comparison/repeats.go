package comparison

import (
	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The rate tests count a client again in each draw, and in each request if it keeps no cookies. So one
// or two clients that keep failing can look like a crowd. Their failures are left to package judge.

// isOneOfMany reports whether a call's client must not decide for the others. A caller without a
// unit, such as another service, may speak for many users, unless it looks like a stranger or a spammer.
func (r Recorder) isOneOfMany(call Call) bool {
	sample := call.Sample
	hasUnit := sample.GetSource() == 0
	mayBeSpam := classify.IsWrite(call.Route) && call.Symptom != classify.Failure && !sample.GetCredentials()
	switch sample.GetStanding() {
	case donav1.ClientStanding_CLIENT_STANDING_NEW:
		return true
	case donav1.ClientStanding_CLIENT_STANDING_RETURNING, donav1.ClientStanding_CLIENT_STANDING_UNKNOWN:
		return (hasUnit || mayBeSpam) && len(r.ServedClients) > clientsPerExclusion
	default: // the only user, or a caller that runs no tests
		return false
	}
}

// onlyRepeats reports whether the repeated failures of such clients explain a symptom.
func onlyRepeats(t *donav1.ComparedTraffic, s classify.Symptom) bool {
	repeated := float64(find(t.GetCanary(), s).GetRepeatedRequests())
	return repeated > 0 && excess(t, s)-repeated < max(minAffectedRequests, repeated/4)
}
