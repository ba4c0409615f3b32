package service

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// lateReports is how long callers may hold back their successes. One that arrives this soon after
	// an endpoint fell silent may be from before its death.
	lateReports = 20 * time.Second
	// servingFor is how long a success shows that a silent endpoint serves.
	servingFor = time.Minute
)

// TCPStatus returns the config, policy and connections of a TCP service's status, which is much
// less to read than the whole. It is nil for any other service.
func (s *Snapshot) TCPStatus(tx store.ReadTx) (*donav1.StatusReply, error) {
	if s.connections.GetTcp() == nil {
		return nil, nil
	}
	record, err := policyRecord(tx, s.Config.Service)
	if err != nil {
		return nil, err
	}
	reply := &donav1.StatusReply{Config: proto.CloneOf(s.Config), Policy: record.Policy}
	return reply, s.AddConnectionStatus(tx, reply)
}

// A primaryReview finds the state of the primaries in a TCP service's status.
type primaryReview struct {
	tx       store.ReadTx
	snapshot *Snapshot
	status   *donav1.StatusReply
}

// A primaryFinding is what is known about one primary.
type primaryFinding struct {
	state    donav1.Primary_State
	text     string // follows "the primary ID"
	endpoint *donav1.Endpoint
}

// run replaces the status's primaries, which belong to the snapshot, with completed copies.
func (r primaryReview) run() error {
	primaries := r.status.Connections.Primaries
	for i, primary := range primaries {
		if primary.EndpointId == "" {
			continue
		}
		found, err := r.examine(primary.EndpointId)
		if err != nil {
			return err
		}
		primary = proto.CloneOf(primary)
		primaries[i], primary.State, primary.Problem = primary, found.state, ""
		isListed := func(e *donav1.Endpoint) bool { return e.Id == primary.EndpointId }
		if !slices.ContainsFunc(r.status.Config.Endpoints, isListed) {
			primary.Endpoint = found.endpoint
		}
		if found.state != donav1.Primary_STATE_AVAILABLE {
			primary.Replacements = r.replacements(found.endpoint)
			primary.Problem = fmt.Sprintf("the primary %s %s; %s", primary.EndpointId, found.text, r.advice(primary))
		}
	}
	return nil
}

func (r primaryReview) examine(id string) (primaryFinding, error) {
	service := r.status.Config.Service
	assigned := &donav1.Endpoint{Id: id}
	for _, primary := range r.snapshot.connections.Tcp.Primaries {
		if primary.Id == id {
			assigned.Region = primary.Region
		}
	}
	registered, registeredErr := connectionServices{}.Endpoint(r.tx, service, id)
	state, err := lastresort.Load(r.tx, service)
	if err := cmp.Or(corruption.Ignore(registeredErr), err); err != nil {
		return primaryFinding{}, err
	}
	if registered != nil {
		return r.examineRegistered(registered)
	}
	for _, silent := range state.Silent {
		if silent.Endpoint.GetId() == id {
			return r.examineSilent(silent), nil
		}
	}
	return down(assigned, "it has stopped"), nil
}

func down(e *donav1.Endpoint, cause string) primaryFinding {
	return primaryFinding{donav1.Primary_STATE_DOWN, "is down: " + cause, e}
}

func (r primaryReview) examineRegistered(e *statev1.EndpointState) (primaryFinding, error) {
	available := primaryFinding{state: donav1.Primary_STATE_AVAILABLE, endpoint: e.Endpoint}
	switch {
	case e.Misplaced:
		return down(e.Endpoint, "its address is not in the networks of region "+e.Endpoint.Region), nil
	case e.LacksMtls:
		return down(e.Endpoint, "it lacks mTLS, and plaintext is forbidden"), nil
	case starting(e):
		return down(e.Endpoint, "it is starting"), nil
	case e.Failed:
		return down(e.Endpoint, cmp.Or(e.Failure, "it fails its health check")), nil
	case e.Draining:
		return down(e.Endpoint, "it is shutting down"), nil
	case !connections.IsPrimary(r.snapshot.connections.Tcp, e.Endpoint):
		return down(e.Endpoint, "its ID is now registered in another region"), nil
	case !e.Out:
		return available, nil
	}
	// The probe may fail only because the hosts cannot reach the endpoint.
	var calls statev1.EndpointCalls
	_, err := stored.LoadDerived(r.tx, callsKey(r.status.Config.Service, e.Endpoint.Id), &calls)
	if recent := recentCalls(&calls, r.tx.Now()); recent.requests > 2*recent.errs {
		return available, err
	}
	return primaryFinding{donav1.Primary_STATE_DOWN, "fails the service's probe", e.Endpoint}, err
}

// examineSilent relies on the callers, because silence shows neither life nor death.
func (r primaryReview) examineSilent(e *statev1.SilentEndpoint) primaryFinding {
	served := time.UnixMilli(e.ServedMs)
	switch {
	case e.FailingSinceMs != 0:
		return down(e.Endpoint, "it has lost contact with the hosts, and callers cannot connect to it")
	case served.Sub(time.UnixMilli(e.SinceMs)) > lateReports && r.tx.Now().Sub(served) < servingFor:
		return primaryFinding{donav1.Primary_STATE_SILENT_SERVING, "has lost contact with the hosts, but callers still connect to it", e.Endpoint}
	}
	return primaryFinding{donav1.Primary_STATE_SILENT, "has lost contact with the hosts, and no caller has reported a failed connection", e.Endpoint}
}

// replacements lists the eligible endpoints in a primary's boundary that are no caller's primary.
func (r primaryReview) replacements(primary *donav1.Endpoint) (ids []string) {
	config := r.status.Config
	boundaries, allowed := config.GetBoundaries().GetByRegion(), config.GetResidency().GetAllowedRegions()
	for _, e := range config.Endpoints {
		waits := e.LbWeight > 0 && slices.Contains(r.status.Connections.WaitingEndpoints, e.Id)
		permitted := len(allowed) == 0 || slices.Contains(allowed, e.Region)
		beside := e.Id != primary.Id && boundaries[e.Region] == boundaries[primary.Region]
		if waits && permitted && beside {
			ids = append(ids, e.Id)
		}
	}
	return ids
}

func (r primaryReview) advice(primary *donav1.Primary) string {
	if primary.State == donav1.Primary_STATE_SILENT_SERVING {
		return "check the network between its machine and the hosts"
	}
	restart := "restart it with the same ID"
	if primary.State == donav1.Primary_STATE_SILENT {
		restart = "check whether it runs, and if not, " + restart
	}
	if len(primary.Replacements) == 0 {
		return restart + ", because no other endpoint could replace it"
	}
	names, id := "one of "+stored.Abridge(primary.Replacements), "ENDPOINT"
	if len(primary.Replacements) == 1 {
		names, id = primary.Replacements[0], primary.Replacements[0]
	}
	if r.snapshot.connections.Tcp.ByProbe {
		return fmt.Sprintf("%s, or promote %s in the database, which callers then follow", restart, names)
	}
	return fmt.Sprintf("%s, or promote %s in the database and run dona policy set %s --primary %s", restart, names, r.status.Config.Service, id)
}
