package comparison

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Each request of a client without cookies is assigned separately, and so counts as a client. A
// version that blocks one scraper would then seem to block a crowd. So an address that only the
// canary blocks leaves the comparison, as long as such addresses are a small part of the clients.
const (
	maxAddresses     = 32
	maxServedClients = 32
	// One address may be excluded for every clientsPerExclusion other clients that are served. That is
	// at most a third of the clients, and 16 addresses, so a version that blocks everyone is still rolled back.
	clientsPerExclusion = 2
)

// excludes reports whether a call comes from an address that the canary blocks.
func (r Recorder) excludes(call Call) bool {
	person := call.person()
	isNew := len(r.ServedClients) < maxServedClients && !slices.Contains(r.ServedClients, person)
	if call.Symptom == classify.None && isNew {
		r.ServedClients = append(r.ServedClients, person)
	}
	if !call.Sample.GetAnonymousRead() || call.Sample.GetSource() == 0 {
		return false
	}
	if slices.ContainsFunc(r.Addresses, func(a *statev1.AddressRecord) bool { return a.Source == person && a.Excluded }) {
		return true
	}
	// A status in failure_statuses has another symptom.
	if !mayBlock(call.Symptom) || call.Code != "403" && call.Code != "429" {
		return false
	}
	address := r.address(person)
	if !call.servedByCanary() {
		address.BlockedOnStable = true
		return false
	}
	// A browser's first request has no cookie either, but its second one has.
	if address.BlockedOnCanary > 0 && !address.BlockedOnStable {
		excluded, _ := r.blocked()
		address.Excluded = int(excluded+1)*clientsPerExclusion <= r.unblockedClients()
	}
	if !address.Excluded {
		address.BlockedOnCanary++
	}
	return address.Excluded
}

func mayBlock(s classify.Symptom) bool { return s == classify.Denied || s == classify.ClientError }

// onlyBlocked reports whether the first requests of the excluded addresses explain a symptom.
func onlyBlocked(c *donav1.Comparison, t *donav1.ComparedTraffic, s classify.Symptom) bool {
	return mayBlock(s) && c.GetBlockedRequests() > 0 && excess(t, s) <= float64(c.GetBlockedRequests())
}

func (r Recorder) address(source uint32) *statev1.AddressRecord {
	if at := slices.IndexFunc(r.Addresses, func(a *statev1.AddressRecord) bool { return a.Source == source }); at >= 0 {
		return r.Addresses[at]
	}
	oldest := slices.IndexFunc(r.Addresses, func(a *statev1.AddressRecord) bool { return !a.Excluded })
	if len(r.Addresses) >= maxAddresses && oldest >= 0 {
		r.Addresses = slices.Delete(r.Addresses, oldest, oldest+1)
	}
	address := &statev1.AddressRecord{Source: source}
	r.Addresses = append(r.Addresses, address)
	return address
}

// blocked counts the excluded addresses, and their rejections that were compared before that.
func (r Recorder) blocked() (addresses, requests uint32) {
	for _, address := range r.Addresses {
		if address.Excluded {
			addresses++
			requests += address.BlockedOnCanary
		}
	}
	return addresses, requests
}

func (r Recorder) unblockedClients() (n int) {
	for _, client := range r.ServedClients {
		if !slices.ContainsFunc(r.Addresses, func(a *statev1.AddressRecord) bool { return a.Source == client }) {
			n++
		}
	}
	return n
}
