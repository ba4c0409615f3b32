package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/people"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// endCap bounds the transaction that gives a lease up: the stream's own context
// is over by then.
const endCap = 2 * time.Second

const maxFailureBytes = 256

// RegisterEndpoint keeps an endpoint in the snapshots for as long as the stream
// and its heartbeats last.
func (s *ControlPlane) RegisterEndpoint(stream donav1.ControlPlane_RegisterEndpointServer) error {
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		return refusal.Field("service", "is required: the stream closed before its first message")
	}
	if err != nil {
		return err
	}
	if err := checkEndpoint(first); err != nil {
		return err
	}
	if err := authz.FromContext(stream.Context()).CheckName(identity.Service, "service", first.Service); err != nil {
		return err
	}
	if first.HasTests {
		if err := s.Rollouts.ExpectTests(stream.Context(), first.Service, first.Variant); err != nil {
			return err
		}
	}
	lease, err := s.Sessions.Register(stream.Context(), session.Registration{
		Scope: first.Service, ID: first.EndpointId, Report: load(first), Payload: first, Identity: authz.FromContext(stream.Context()).SPIFFEID(),
	})
	if err != nil {
		return err
	}
	s.notePeople(stream.Context(), first, first)
	ack, reason, err := s.serveEndpoint(stream, first, lease)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(stream.Context()), endCap)
	defer cancel()
	beats, endErr := lease.End(ctx, reason)
	if err != nil {
		return err
	}
	if endErr != nil {
		return endErr
	}
	ack.Heartbeats = beats
	return stream.SendAndClose(ack)
}

// serveEndpoint takes heartbeats until the stream has to end, and says why.
func (s *ControlPlane) serveEndpoint(stream donav1.ControlPlane_RegisterEndpointServer, first *donav1.EndpointHeartbeat, lease *session.Stream) (*donav1.RegisterAck, session.Reason, error) {
	// Acceptance goes out at once; the reply only comes at the end.
	header := metadata.Pairs(
		"dona-lease-id", lease.LeaseID(),
		"dona-heartbeat-ms", strconv.FormatInt(s.Sessions.Heartbeat().Milliseconds(), 10),
	)
	if reason := cmp.Or(s.exclusion(stream.Context(), first), s.connectionWarning(stream.Context(), first)); reason != "" {
		header.Set("dona-warning", reason)
	}
	if err := stream.SendHeader(header); err != nil {
		return nil, session.Broken, err
	}
	// Heartbeats are read beside the handler, so that the host can end the stream while
	// the client is silent. The handler's return makes Recv fail.
	ended := make(chan streamEnd, 1)
	go func() {
		end := streamEnd{reason: session.Broken}
		defer func() {
			end.panicked = recover()
			ended <- end
		}()
		end.reason, end.err = s.readHeartbeats(stream, first, lease)
	}()
	var end streamEnd
	select {
	case <-lease.Done():
	case <-stream.Context().Done():
	case end = <-ended:
	}
	switch {
	case end.panicked != nil:
		panic(end.panicked)
	case end.reason == session.Goodbye:
		return &donav1.RegisterAck{LeaseId: lease.LeaseID()}, end.reason, nil
	case refusal.Is(lease.Err(), refusal.Unavailable):
		return nil, session.ByHost, lease.Err()
	case end.reason == session.Refused:
		return nil, end.reason, end.err
	case errors.Is(context.Cause(stream.Context()), admission.ErrRevoked):
		return nil, session.Refused, admission.ErrRevoked // deliberate, so exempt from mass-failure protection
	case lease.Err() != nil:
		return nil, session.Broken, lease.Err() // replaced or expired: nothing of it is left to end
	case errors.Is(context.Cause(stream.Context()), admission.ErrExpired):
		return nil, session.ByHost, stream.Context().Err() // it will return with a new certificate
	}
	return nil, session.Broken, cmp.Or(end.err, stream.Context().Err())
}

type streamEnd struct {
	reason   session.Reason
	err      error
	panicked any
}

func (s *ControlPlane) readHeartbeats(stream donav1.ControlPlane_RegisterEndpointServer, first *donav1.EndpointHeartbeat, lease *session.Stream) (session.Reason, error) {
	for {
		beat, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return session.Goodbye, nil
		}
		if err = cmp.Or(err, stream.Context().Err()); err != nil {
			return session.Broken, err
		}
		if err := checkBeat(first, beat); err != nil {
			return session.Refused, err
		}
		s.Denials.NoteCalls(first.Service, beat.DeniedCallers)
		s.notePeople(stream.Context(), first, beat)
		// After an error of the store the lease remains, and the next heartbeat may work.
		if rejected, ok := errors.AsType[*refusal.Error](lease.Submit(stream.Context(), load(beat), beat)); ok {
			return session.Refused, rejected
		}
	}
}

func (s *ControlPlane) notePeople(ctx context.Context, first, beat *donav1.EndpointHeartbeat) {
	s.People.Note(people.Endpoint{Service: first.Service, ID: first.EndpointId, Actor: actor(ctx)}, beat.AdmittedPeople)
}

func load(b *donav1.EndpointHeartbeat) session.Report {
	return session.Report{Sequence: b.Sequence, Utilization: b.Utilization, InFlight: b.InFlight, Capacity: b.Capacity}
}

func checkEndpoint(b *donav1.EndpointHeartbeat) error {
	for _, c := range []struct {
		field string
		err   error
	}{
		{"service", limits.Service(b.Service)},
		{"endpoint_id", limits.ID(b.EndpointId)},
		{"address", checkAddress(b)},
		{"worker", checkWorker(b)},
		{"variant", limits.Name(b.Variant)},
		{"region", limits.OptionalName(b.Region)},
		{"zone", limits.OptionalName(b.Zone)},
		{"release_id", checkRelease(b)},
		{"exposed_address", checkExposedAddress(b)},
		{"replica", checkReplica(b)},
		{"former_id", checkFormerID(b)},
		{"rehearse_url", safepath.CheckSite(b.RehearseUrl)},
		{"explore", explore.CheckMode(b.Explore)},
		{"explore_pages", explore.CheckPages(b.ExplorePages)},
		{"bake_seconds", comparegate.CheckBake(time.Duration(b.GetBakeSeconds()) * time.Second)},
	} {
		if err := refusal.Check(c.field, c.err); err != nil {
			return err
		}
	}
	if len(b.Labels) > limits.Labels {
		return refusal.Field("labels", "has %d entries: the limit is %d", len(b.Labels), limits.Labels)
	}
	for key, value := range b.Labels {
		if err := refusal.Check(fmt.Sprintf("labels[%s]", limits.Quote(key)), limits.Label(key, value)); err != nil {
			return err
		}
	}
	return cmp.Or(checkReport(b), checkPlaintextCallers(b.Mtls, b.PlaintextCallers))
}

func checkRelease(b *donav1.EndpointHeartbeat) error {
	number, _ := strconv.ParseUint(strings.TrimPrefix(b.ReleaseId, b.Service+"/"), 10, 64)
	if b.ReleaseId != "" && (number == 0 || b.ReleaseId != fmt.Sprint(b.Service, "/", number)) {
		return fmt.Errorf("must be a release of the endpoint's service (SERVICE/NUMBER), got %s", limits.Quote(b.ReleaseId))
	}
	return nil
}

// checkReport validates the fields that may change with each heartbeat.
func checkReport(b *donav1.EndpointHeartbeat) error {
	if u := b.Utilization; math.IsNaN(u) || u < 0 || u > 1 {
		return refusal.Field("utilization", "must be between 0 and 1, got %v", u)
	}
	return refusal.Check("failure", limits.Text(b.Failure, maxFailureBytes))
}

// checkBeat holds a later message to what the first one fixed. A field left
// empty repeats nothing, which is allowed.
func checkBeat(first, b *donav1.EndpointHeartbeat) error {
	for _, c := range []struct{ field, fixed, now string }{
		{"service", first.Service, b.Service},
		{"endpoint_id", first.EndpointId, b.EndpointId},
		{"address", first.Address, b.Address},
		{"variant", first.Variant, b.Variant},
		{"region", first.Region, b.Region},
		{"zone", first.Zone, b.Zone},
		{"release_id", first.ReleaseId, b.ReleaseId},
		{"exposed_address", first.ExposedAddress, b.ExposedAddress},
	} {
		if c.now != "" && c.now != c.fixed {
			return refusal.Field(c.field, "is %s but was %s: it cannot change after the first message; register again",
				limits.Brief(c.now), limits.Brief(c.fixed))
		}
	}
	return cmp.Or(checkReport(b), checkSameProtocol(first, b), checkSameRole(first, b), checkPlaintextCallers(first.Mtls, b.PlaintextCallers))
}
