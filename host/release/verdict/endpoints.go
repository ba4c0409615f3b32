package verdict

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// If one of the canary's endpoints has nearly all of its failures, the cause may be a machine and not
// the version. That changes no verdict, but tells the operator where to look.

// nearlyAllFailures is the share of them that the endpoint must have.
const nearlyAllFailures = 0.9

// A faultyEndpoint has nearly all failures, or else nearly all unanswered calls.
type faultyEndpoint struct {
	id, noun string
	share    callstats.Rate
}

func (t Traffic) faultyEndpoint() (_ faultyEndpoint, found bool) {
	if e, found := worstEndpoint(t.Endpoints, (*statev1.CallerCounts).GetErrors, "failures"); found {
		return e, true
	}
	return worstEndpoint(t.Endpoints, (*statev1.CallerCounts).GetUnanswered, "unanswered calls")
}

// worstEndpoint finds none if its share of the calls can explain its share of the bad ones.
func worstEndpoint(endpoints []*statev1.CallerCounts, bad func(*statev1.CallerCounts) uint64, noun string) (_ faultyEndpoint, found bool) {
	if len(endpoints) < 2 {
		return faultyEndpoint{}, false
	}
	worst := slices.MaxFunc(endpoints, func(a, b *statev1.CallerCounts) int { return cmp.Compare(bad(a), bad(b)) })
	share, calls := callstats.Rate{Bad: bad(worst)}, callstats.Rate{Bad: worst.Requests + worst.Unanswered}
	for _, e := range endpoints {
		share.Total += bad(e)
		calls.Total += e.Requests + e.Unanswered
	}
	required := holdSurprise + math.Log(float64(len(endpoints))) // any of them could have been the worst
	found = share.Bad >= minBad && share.Value() >= nearlyAllFailures && share.Surprise(calls.Value()) > required
	return faultyEndpoint{id: worst.Caller, noun: noun, share: share}, found
}

// endpointNote is a suffix for the reason of a rollback.
func (in *Input) endpointNote() string {
	e, found := in.Traffic.faultyEndpoint()
	if !found {
		return ""
	}
	return fmt.Sprintf("; endpoint %s has %d of the %d %s of %s", e.id, e.share.Bad, e.share.Total, e.noun, in.Plan.Canary)
}

// endpointWarnings has no counts, because a log repeats a warning whenever its text changes.
func (in *Input) endpointWarnings() []*donav1.Alert {
	e, found := in.Traffic.faultyEndpoint()
	if !found {
		return nil
	}
	text := fmt.Sprintf("endpoint %s has nearly all %s of %s; check that instance and its machine", e.id, e.noun, in.Plan.Canary)
	return []*donav1.Alert{alert(donav1.Alert_KIND_OTHER, text)}
}
