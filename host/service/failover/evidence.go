package failover

import (
	"bytes"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// freshMs is how long a response counts, beyond the time that the next check may take.
	freshMs = 3_000
	// steadyMs is the span of three checks. Meanwhile, the other endpoints have responded too.
	steadyMs = 1_500
	// rivalKeptMs is how long a rival stays one after it has left.
	rivalKeptMs = 30 * 24 * 60 * 60 * 1_000
)

// unreached are the classes of the failures that may be the network's.
var unreached = []controlplanev1.ErrorClass{
	controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, controlplanev1.ErrorClass_ERROR_CLASS_REFUSED,
	controlplanev1.ErrorClass_ERROR_CLASS_RESET, controlplanev1.ErrorClass_ERROR_CLASS_DNS,
}

// responded reports whether the endpoint itself has decided a check.
func responded(r healthcheck.Result) bool {
	return r.Passed() || r.Failed() && !slices.Contains(unreached, r.ErrorClass)
}

// A check is the result for one target.
type check struct {
	healthcheck.Result
	target healthcheck.Target
	probe  []byte // its digest
}

func evidenceKey(service string) string { return connections.ByProbeIndex + "/" + service }

// evidence is what the hosts have found about the endpoints of a scene.
type evidence struct {
	*scene
	record *statev1.PrimaryChecks
}

func (s *scene) evidence(tx store.ReadTx) (evidence, error) {
	record := &statev1.PrimaryChecks{}
	_, err := stored.LoadDerived(tx, evidenceKey(s.service), record)
	if probe := s.how.Digest(); !bytes.Equal(record.Probe, probe) {
		record = &statev1.PrimaryChecks{Probe: probe}
	}
	if record.Endpoints == nil {
		record.Endpoints = map[string]*statev1.PrimaryEvidence{}
	}
	maps.DeleteFunc(record.Endpoints, func(id string, found *statev1.PrimaryEvidence) bool {
		_, present := s.target(id)
		remembered := found.Rival && s.nowMs-found.LastMs < rivalKeptMs
		return !present && !remembered
	})
	for _, t := range s.targets {
		found := record.Endpoints[t.ID]
		clockWentBack := found.GetLastMs() > s.nowMs+freshMs
		if found.GetAddress() != t.Address || clockWentBack {
			record.Endpoints[t.ID] = &statev1.PrimaryEvidence{Address: t.Address, Rival: found.GetRival()}
		}
	}
	return evidence{s, record}, err
}

func (e evidence) save(tx store.Tx) error { return store.Save(tx, evidenceKey(e.service), e.record) }

// add merges a result. Only a response ends a run early, because another host may still reach the endpoint.
func (e evidence) add(tx store.ReadTx, c check) {
	found := e.record.Endpoints[c.target.ID]
	startedMs, endedMs := c.StoreTimes(tx)
	sameSubject := found.GetAddress() == c.target.Address && bytes.Equal(c.probe, e.record.Probe)
	if !sameSubject || startedMs < found.StartedMs {
		return
	}
	if !responded(c.Result) {
		if e.nowMs >= found.ExpiresMs {
			found.Reason = c.String()
		}
		return
	}
	if found.Passed != c.Passed() || startedMs > found.ExpiresMs {
		found.FirstMs = endedMs
	}
	found.Reason, found.Passed = c.String(), c.Passed()
	found.StartedMs, found.LastMs = startedMs, endedMs
	found.ExpiresMs = endedMs + freshMs + 2*(endedMs-startedMs)
	if e.declines(c.target.ID) {
		found.WasReplica, found.Rival = true, false
	}
}

func (e evidence) passes(id string) bool {
	found := e.record.Endpoints[id]
	return found.GetPassed() && e.nowMs < found.ExpiresMs
}

func (e evidence) steady(id string) bool {
	found := e.record.Endpoints[id]
	return e.nowMs < found.GetExpiresMs() && found.LastMs-found.FirstMs >= steadyMs
}

// declines reports whether an endpoint keeps responding that it is no primary.
func (e evidence) declines(id string) bool { return e.steady(id) && !e.passes(id) }

// passing returns the endpoints of an election that pass.
func (e evidence) passing(election connections.Election) (ids []string) {
	for _, t := range e.targets {
		if election.Includes(t.Region) && e.passes(t.ID) {
			ids = append(ids, t.ID)
		}
	}
	return ids
}

// markRivals notes the endpoints that pass beside the primary although nobody has promoted them. That is
// a former primary that has restarted, an empty database, or a replica under a liveness probe.
func (e evidence) markRivals(election connections.Election) {
	passing := e.passing(election)
	if !slices.Contains(passing, election.Primary) {
		return
	}
	primary := e.record.Endpoints[election.Primary]
	primary.WasReplica, primary.Rival = false, true // once it is replaced, its data is stale
	for _, id := range passing {
		other := e.record.Endpoints[id]
		overlap := primary.StartedMs > other.FirstMs && other.StartedMs > primary.FirstMs
		if other != primary && overlap && !other.WasReplica {
			other.Rival = true
		}
	}
}

// successor returns the endpoint that must replace an election's primary now, or "".
func (e evidence) successor(election connections.Election) string {
	passing := e.passing(election)
	if len(passing) != 1 || passing[0] == election.Primary {
		return ""
	}
	if id := passing[0]; e.steady(id) && !e.withheld(id) {
		return id
	}
	return ""
}

// withheld keeps a fault of the primary from sending its writes to a rival. A primary that fails the
// probe need not have been demoted: it may be at its limit of connections.
func (e evidence) withheld(id string) bool { return e.record.Endpoints[id].Rival }
