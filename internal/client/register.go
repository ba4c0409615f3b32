package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// defaultHeartbeat is the cadence until a host names one.
const defaultHeartbeat = 5 * time.Second

// maxRegisterBackoff brings an endpoint back within the 10 s for which a restarted
// host keeps its lease, however long the outage was.
const maxRegisterBackoff = 3 * time.Second

// Registration keeps an endpoint registered until it is closed. It sends heartbeats at the
// interval that the host requests, and reconnects automatically.
type Registration struct {
	client   *Client
	endpoint OwnEndpoint
	instance uint64 // lets the host distinguish a restart from a reconnect
	cancel   context.CancelFunc
	ended    chan struct{} // the loop has ended
	accepted chan struct{} // closed with the first acceptance
	refused  chan struct{} // closed when a host refuses what no retry can cure
	nudge    chan struct{} // beat now
	leave    chan struct{} // Close has begun

	mu          sync.Mutex
	utilization float64
	inFlight    uint32
	draining    bool
	failed      bool
	newFailure  bool // a transition to failed that no heartbeat has carried yet
	starting    bool
	failure     string // kept after a recovery, for newFailure
	leaving     bool
	leaveBy     time.Time // the deadline of the first Close, if it has one
	leaseID     string
	beats       uint64 // acknowledged at the end
	problem     error
	sentErrors  *donav1.ErrorCounts
	sentSerial  []byte // of the certificate
}

// Register implements dona.Client.Register, which documents it.
func (c *Client) Register(ctx context.Context, e OwnEndpoint) (*Registration, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("register %s: %w", e.ID, err)
	}
	if err := e.check(); err != nil {
		return nil, fmt.Errorf("register: %w", err)
	}
	e.Labels = maps.Clone(e.Labels)
	c.noteRegistered(e.Address)
	if e.MTLS {
		c.advertisesMTLS.Store(true)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, fmt.Errorf("register %s: %w", e.ID, ErrClosed)
	}
	loop, cancel := context.WithCancel(c.ctx)
	r := &Registration{client: c, endpoint: e, cancel: cancel, ended: make(chan struct{}), accepted: make(chan struct{}),
		refused: make(chan struct{}), nudge: make(chan struct{}, 1), leave: make(chan struct{}),
		instance: max(1, rand.Uint64())}
	r.setHealth(e.Failed, e.Failure)
	c.registrations[r] = struct{}{}
	c.work.Go(func() { r.run(loop) })
	c.work.Go(func() { r.reportRenewals(loop) })
	return r, nil
}

// Wait implements dona.Registration.Wait, which documents it.
func (r *Registration) Wait(ctx context.Context) error {
	select {
	case <-r.accepted:
		return nil
	case <-r.refused:
		return r.Problem()
	case <-r.ended:
		// A refusal ends the loop too, and both may be seen at once.
		select {
		case <-r.refused:
			return r.Problem()
		default:
			return ErrClosed
		}
	case <-ctx.Done():
		if p := r.Problem(); p != nil {
			return fmt.Errorf("register %s: %w: %w", r.endpoint.ID, context.Cause(ctx), p)
		}
		return fmt.Errorf("register %s: %w", r.endpoint.ID, context.Cause(ctx))
	}
}

// Problem implements dona.Registration.Problem, which documents it.
func (r *Registration) Problem() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.problem
}

// LeaseID implements dona.Registration.LeaseID, which documents it.
func (r *Registration) LeaseID() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leaseID
}

// SetLoad implements dona.Registration.SetLoad, which documents it.
func (r *Registration) SetLoad(utilization float64, inFlight uint32) {
	if math.IsNaN(utilization) {
		utilization = 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.utilization, r.inFlight = min(1, max(0, utilization)), inFlight
}

// SetFailed implements dona.Registration.SetFailed, which documents it.
func (r *Registration) SetFailed(failed bool) { r.SetHealth(failed, "") }

// SetHealth implements dona.Registration.SetHealth, which documents it.
func (r *Registration) SetHealth(failed bool, failure string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.setHealth(failed, failure) {
		r.beatSoon()
	}
}

func (r *Registration) setHealth(failed bool, failure string) (changed bool) {
	starting := !failed && failure != ""
	if failure = oneLine(failure); !failed && !starting {
		failure = r.failure
	}
	changed = failed != r.failed || starting != r.starting || failure != r.failure
	r.newFailure = r.newFailure || failed && !r.failed
	r.failed, r.starting, r.failure = failed, starting, failure
	return changed
}

// maxFailure is the longest failure that a host accepts.
const maxFailure = 256

func oneLine(text string) string {
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
	return strings.ToValidUTF8(text[:min(len(text), maxFailure)], "")
}

// Drain implements dona.Registration.Drain, which documents it.
func (r *Registration) Drain() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.draining {
		r.draining = true
		r.beatSoon()
	}
}

func (r *Registration) beatSoon() {
	select {
	case r.nudge <- struct{}{}:
	default:
	}
}

// Close implements dona.Registration.Close, which documents it.
func (r *Registration) Close(ctx context.Context) error {
	r.mu.Lock()
	first := !r.leaving
	r.leaving = true
	if first {
		r.leaveBy, _ = ctx.Deadline()
		close(r.leave)
	}
	r.mu.Unlock()
	var err error
	select {
	case <-r.ended:
	case <-ctx.Done():
		err = fmt.Errorf("deregister %s: %w", r.endpoint.ID, context.Cause(ctx))
	}
	r.cancel()
	<-r.ended
	r.client.mu.Lock()
	delete(r.client.registrations, r)
	r.client.mu.Unlock()
	return err
}

// errLeft ends the loop: the host has confirmed.
var errLeft = errors.New("deregistered")

func (r *Registration) run(ctx context.Context) {
	defer close(r.ended)
	defer r.cancel()
	retry := backoff.Backoff{Random: r.client.opts.Random, Max: maxRegisterBackoff}
	for avoid := hosts.None; ; {
		h := r.client.next(avoid)
		err := r.stream(ctx, h, func() {
			retry.Applied()
			r.client.note(h, nil)
		})
		select {
		case <-r.leave:
			if status.Code(err) == codes.Unavailable { // the host failed before it confirmed
				r.reconnectToLeave(ctx, r.client.next(h.place), r.retryTimeout())
			}
			return
		default:
		}
		if ctx.Err() != nil {
			return
		}
		r.client.note(h, err)
		avoid = h.place
		r.setProblem(fmt.Errorf("register %s at host %s: %w", r.endpoint.ID, h.address, err))
		changed, replaced := r.nudge, false
		switch code := status.Code(err); {
		case code == codes.InvalidArgument:
			close(r.refused) // another attempt would send the same
			return
		case code == codes.Aborted && protocol.ReasonOf(err) != protocol.LeaseExpired:
			// A newer stream has this id. To come back at once would only start a
			// fight of two processes over it.
			retry.Longest()
			changed, replaced = nil, true
		}
		wait := time.NewTimer(retry.Next(r.client.another(h)))
		select {
		case <-wait.C:
		case <-changed:
			wait.Stop()
		case <-r.leave:
			wait.Stop()
			if !replaced {
				r.reconnectToLeave(ctx, r.client.next(avoid), leaveTimeout)
			}
			return
		case <-ctx.Done():
			wait.Stop()
			return
		}
	}
}

// leaveTimeout limits the reconnect of a registration that is closed while disconnected.
const leaveTimeout = time.Second

// retryTimeout limits the second attempt to deregister. It takes at most half of the time that
// Close has left, so that a host that hangs does not make the caller miss its deadline.
func (r *Registration) retryTimeout() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leaveBy.IsZero() {
		return leaveTimeout
	}
	return min(leaveTimeout, time.Until(r.leaveBy)/2)
}

// reconnectToLeave makes one attempt to release a lease that outlived its stream, as
// it does when a host restarts. Left to expire, the lease would count as a crash.
func (r *Registration) reconnectToLeave(ctx context.Context, h *host, timeout time.Duration) {
	r.mu.Lock()
	needed := r.leaseID != "" || r.newFailure
	r.mu.Unlock()
	if !needed {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := r.stream(ctx, h, func() {}); !errors.Is(err, errLeft) {
		r.setProblem(fmt.Errorf("deregister %s at host %s: %w", r.endpoint.ID, h.address, err))
	}
}

func (r *Registration) setProblem(err error) {
	r.mu.Lock()
	repeated := r.problem != nil && r.problem.Error() == err.Error()
	r.problem = err
	r.mu.Unlock()
	if !repeated && !outlivedCertificate(err) {
		r.client.opts.Log.Warn("endpoint is not registered", "endpoint", r.endpoint.ID, "service", r.endpoint.Service, "error", err)
	}
}

// stream registers on one host and beats until the stream ends.
func (r *Registration) stream(ctx context.Context, h *host, accepted func()) error {
	api, err := r.client.api(ctx, h)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(firstFrame, func() { cancel(errSilent) })
	defer late.Stop()
	leave := r.client.stay(h, cancel)
	defer leave()

	stream, err := api.RegisterEndpoint(ctx)
	if err != nil {
		return err
	}
	var sequence uint64
	if err := stream.Send(r.beat(&sequence)); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	header, err := stream.Header()
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	lease := header.Get("dona-lease-id")
	if err != nil || len(lease) == 0 {
		// Refused without acceptance: the status says why.
		if err := stream.RecvMsg(&donav1.RegisterAck{}); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		return errors.New("the host closed the stream without accepting the endpoint")
	}
	late.Stop()
	for _, warning := range header.Get("dona-warning") {
		r.client.opts.Log.Warn(warning, "endpoint", r.endpoint.ID, "service", r.endpoint.Service)
	}
	every := defaultHeartbeat
	if ms := header.Get("dona-heartbeat-ms"); len(ms) > 0 {
		if n, err := strconv.ParseUint(ms[0], 10, 31); err == nil && n > 0 {
			every = time.Duration(n) * time.Millisecond
		}
	}
	r.mu.Lock()
	r.leaseID, r.problem = lease[0], nil
	r.mu.Unlock()
	accepted()
	select {
	case <-r.accepted:
	default:
		close(r.accepted)
	}

	// The host answers once, at the end.
	ended := make(chan error, 1)
	go func() {
		ack := &donav1.RegisterAck{}
		err := stream.RecvMsg(ack)
		if err == nil {
			r.mu.Lock()
			r.beats = ack.GetHeartbeats()
			r.mu.Unlock()
			err = errLeft
		}
		ended <- err
	}()
	defer func() {
		cancel(nil)
		<-ended //nolint:errcheck // this only waits for the goroutine
	}()
	tick := time.NewTimer(backoff.Aligned(every))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			tick.Reset(backoff.Aligned(every))
		case <-r.nudge:
		case <-r.leave:
			select {
			case <-r.nudge:
				if err := stream.Send(r.beat(&sequence)); err != nil && !errors.Is(err, io.EOF) {
					return err
				}
			default:
			}
			if err := stream.CloseSend(); err != nil {
				return err
			}
			select {
			case err := <-ended:
				ended <- err
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		case err := <-ended:
			ended <- err
			if errors.Is(err, errLeft) {
				return errors.New("the host closed the registration")
			}
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		// A send that fails shows its reason at the receiving end.
		if err := stream.Send(r.beat(&sequence)); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
}

func (r *Registration) beat(sequence *uint64) *donav1.EndpointHeartbeat {
	*sequence++
	e := &r.endpoint
	var plaintextCallers []string
	var denied map[string]uint32
	var applied *donav1.PrimaryAssignment
	people := r.client.admittedPeople(*sequence == 1)
	if e.MTLS {
		plaintextCallers, denied = r.client.recentCallers()
		applied = r.client.ownFence().Applied()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	failed := r.failed || r.newFailure
	if failed != r.failed {
		r.beatSoon() // already recovered: report the failure now and the recovery next
	}
	r.newFailure = false
	failure := ""
	if failed || r.starting {
		failure = r.failure
	}
	return &donav1.EndpointHeartbeat{Service: e.Service, EndpointId: e.ID, Address: e.Address, Variant: e.Variant, Region: e.Region,
		Zone: e.Zone, Labels: e.Labels, Capacity: e.Capacity, Utilization: r.utilization, InFlight: r.inFlight, Sequence: *sequence,
		InstanceId: r.instance, Draining: r.draining || r.leaving || r.starting || failed, Failed: failed, Failure: failure,
		ReleaseId: e.Release, AutoRollout: e.AutoRollout, Reconnected: r.leaseID != "", Rehearse: e.Rehearse, RehearseUrl: e.RehearseURL,
		Explore: e.Explore, ExplorePages: e.ExplorePages, BakeSeconds: e.BakeSeconds, Inspect: e.Inspect, Errors: r.errorsToSend(*sequence),
		Mtls: e.MTLS, Tcp: e.TCP, Replica: e.Replica, FormerId: e.FormerID, ExposedAddress: e.ExposedAddress, PlaintextCallers: plaintextCallers, HasTests: e.HasTests,
		Worker:           e.Worker,
		Certificate:      r.certificateToSend(*sequence),
		DeniedCallers:    denied,
		AdmittedPeople:   people,
		AppliedPrimaries: applied}
}

// errorsRepeatEvery is how often a stream repeats unchanged error counts, because a host may have lost them.
const errorsRepeatEvery = 12

// errorsToSend returns nil if a heartbeat can omit the error counts. The caller holds mu.
func (r *Registration) errorsToSend(sequence uint64) *donav1.ErrorCounts {
	if r.endpoint.UncaughtErrors == nil {
		return nil
	}
	counts := r.endpoint.UncaughtErrors()
	if counts == r.sentErrors && sequence%errorsRepeatEvery != 1 {
		return nil
	}
	r.sentErrors = counts
	return counts
}
