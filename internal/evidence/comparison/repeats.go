package comparison

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The rate tests count a client again in each draw, and in each request if it keeps no cookies. So one
// or two clients that keep failing can look like a crowd. Their symptoms are left to package judge,
// unless [isOwnControl].

// maxAffectedAddresses limits TrafficState.addresses, for failures and again for the other symptoms.
const maxAffectedAddresses = 16

// isOneOfMany reports whether a call's client must not decide for the others. A service's only
// caller is compared request by request, because it may speak for many users.
func (r Recorder) isOneOfMany(call Call) bool {
	switch call.Sample.GetStanding() {
	case donav1.ClientStanding_CLIENT_STANDING_NEW:
		return true
	case donav1.ClientStanding_CLIENT_STANDING_RETURNING, donav1.ClientStanding_CLIENT_STANDING_UNKNOWN:
		return len(r.ServedClients) > clientsPerExclusion
	default: // the only user, or a caller that runs no tests
		return false
	}
}

// repeatsForAddress counts the symptom of a request that brought no unit. It reports whether the call's address
// has had that symptom before, and more often than any other. Such a call is no further affected
// client, so a difference must hold without the address that failed most.
func (r Recorder) repeatsForAddress(t *statev1.TrafficState, call Call) bool {
	source, symptom := call.Sample.GetSource(), uint32(call.Symptom)
	if source == 0 || call.Symptom == classify.None || !r.isOneOfMany(call) {
		return false
	}
	at := slices.IndexFunc(t.Addresses, func(a *statev1.AddressSymptom) bool { return a.Source == source && a.Symptom == symptom })
	if at < 0 {
		t.Addresses = admitAddress(t.Addresses, &statev1.AddressSymptom{Source: source, Symptom: symptom, Count: 1})
		return false
	}
	own := t.Addresses[at]
	own.Count++
	slices.SortStableFunc(t.Addresses, func(a, b *statev1.AddressSymptom) int { return cmp.Compare(b.Count, a.Count) })
	worst := slices.IndexFunc(t.Addresses, func(a *statev1.AddressSymptom) bool { return a.Symptom == symptom })
	return t.Addresses[worst] == own
}

// admitAddress replaces the least affected address if there are too many. Failures have places of their
// own, or a service's usual 404s would displace a small customer that has only begun to fail.
func admitAddress(addresses []*statev1.AddressSymptom, added *statev1.AddressSymptom) []*statev1.AddressSymptom {
	const failure = uint32(classify.Failure)
	alike, last := 0, 0
	for i, a := range addresses {
		if (a.Symptom == failure) == (added.Symptom == failure) {
			alike++
			last = i
		}
	}
	if alike >= maxAffectedAddresses {
		addresses = slices.Delete(addresses, last, last+1)
	}
	return append(addresses, added)
}

// isOwnControl counts a request of an address that has had a failure. It reports whether stable has
// worked for that address while the canary failed. Each request without a unit is assigned by itself, so
// the address's failures are then independent evidence. The result depends only on earlier requests
// and applies to both variants, so it favors neither.
func isOwnControl(t *statev1.TrafficState, call Call) bool {
	at := slices.IndexFunc(t.Addresses, func(a *statev1.AddressSymptom) bool {
		return a.Source == call.Sample.GetSource() && a.Symptom == uint32(classify.Failure)
	})
	if at < 0 || call.Pinned {
		return false
	}
	a := t.Addresses[at]
	triedBoth := a.CanaryErrors > 0 && a.StableRequests >= minAffected
	worksOnStable := 2*uint64(a.StableErrors)*uint64(a.CanaryRequests) <= uint64(a.CanaryErrors)*uint64(a.StableRequests)
	switch {
	case call.Canary && call.Symptom == classify.Failure:
		a.CanaryErrors++
	case !call.Canary && call.Symptom <= classify.Denied:
		a.StableErrors++
	}
	if call.Canary {
		a.CanaryRequests++
	} else {
		a.StableRequests++
	}
	return triedBoth && worksOnStable && call.Symptom == classify.Failure
}

// newClientFails reports whether one or two clients keep failing in the recent traffic, more than stable's
// clients did. A sticky client may first reach the canary in the last step, which must then last until
// package judge has enough of its requests.
func newClientFails(c *donav1.Comparison) bool {
	const minRepeats = 2
	recent, stable := c.GetRecent().GetCanary(), c.GetAll().GetStable()
	repeated := find(recent, classify.Failure).GetRepeatedRequests()
	if repeated < minRepeats || classify.Covers(c.GetAccepted(), classify.Failure.String()) {
		return false
	}
	usual := float64(find(stable, classify.Failure).GetRequests()) / float64(max(stable.GetRequests(), 1))
	rate := float64(repeated) / float64(recent.GetRequests())
	return rate >= max(margins[classify.Failure].service, 3*usual)
}

// onlyRepeats reports whether the repeated failures of such clients explain a symptom.
func onlyRepeats(t *donav1.ComparedTraffic, s classify.Symptom) bool {
	repeated := float64(find(t.GetCanary(), s).GetRepeatedRequests())
	return repeated > 0 && excess(t, s)-repeated < max(minAffectedRequests, repeated/4)
}
