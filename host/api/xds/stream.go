package xds

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/snapshot/watchers"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Limits of one stream.
const (
	maxTargets  = 256
	maxNames    = 2048 // per resource type
	sendTimeout = 10 * time.Second
	denyTimeout = time.Second
)

// Client is an authenticated ADS stream and its access to the host.
type Client struct {
	Stream interface {
		SendMsg(any) error
		RecvMsg(any) error
	}
	Feeds    *snapshot.Feeds
	Watchers *watchers.Roster      // optional
	Presence *callerledger.Tracker // optional
	Caller   callerledger.Client
	Actor    string
	View     func(*snapshot.Built) string // selects the client's boundary; optional
	Region   func(*snapshot.Built) string // places the client; optional
	// Authorize runs watch, with a context that ends when the client loses access to the
	// service, and calls deny whenever it has none. It returns on any other error.
	Authorize func(ctx context.Context, service string, watch func(context.Context) error, deny func()) error
	// Record audits the caller before it first receives a service's configuration.
	Record func(context.Context, Caller)
	// Revoked reports whether the client's identity has been revoked.
	Revoked func() bool
	// Closed reports whether the client has ended the stream itself. Watchers and Presence require it.
	Closed func() bool
}

// stream is the state of one ADS stream. Whichever goroutine changes it sends the update.
type stream struct {
	Client
	server *Server
	ctx    context.Context
	fail   context.CancelCauseFunc
	legacy bool
	zone   string
	node   string // its name in Watchers, which is the same on every host

	mu      sync.Mutex
	targets []*target
	names   [kinds][]string // as last requested, sorted
	watches [kinds][]*watch
	nonce   uint64
	blocked *time.Timer // runs during a send
}

// watch is a subscription to one resource.
type watch struct {
	name     string
	target   *target
	current  *config // the client has been sent the resource as of this config
	digest   [32]byte
	unacked  uint64 // the nonce that awaits an ACK or NACK
	rejected string
}

// Serve runs a stream whose first request has been read. The handler must return as soon
// as Serve does, which releases a blocked send or receive.
func (s *Server) Serve(ctx context.Context, c Client, first *discoveryv3.DiscoveryRequest) error {
	st := &stream{Client: c, server: s, legacy: isLegacy(first.GetNode().GetUserAgentVersion()), zone: first.GetNode().GetLocality().GetZone()}
	st.node = "xds " + c.Actor + " " + first.GetNode().GetId()
	st.ctx, st.fail = context.WithCancelCause(ctx)
	st.blocked = time.AfterFunc(sendTimeout, func() {
		st.fail(refusal.New(refusal.Exhausted, "the client has not read from this stream for %s", sendTimeout))
	})
	st.blocked.Stop()
	go st.run(func() error { return st.receive(first) })
	<-st.ctx.Done()
	if c.Revoked() {
		st.denyEverything()
	}
	return context.Cause(st.ctx)
}

// isLegacy reports whether a client is based on a gRPC C core older than 1.83, the oldest
// release tested with a ring hash. Release 1.51 crashes on one, and lacks string_match.
func isLegacy(userAgentVersion string) bool {
	const coreOf183 = 56
	var major int
	_, err := fmt.Sscanf(userAgentVersion, "C-core %d", &major)
	return err == nil && major < coreOf183
}

// run ends the stream if f fails or panics.
func (st *stream) run(f func() error) {
	defer func() {
		if p := recover(); p != nil {
			st.fail(fmt.Errorf("xds: panic: %v\n%s", p, debug.Stack()))
		}
	}()
	if err := f(); err != nil {
		st.fail(err)
	}
}

// update applies a change and sends its effects, unless ctx has ended.
func (st *stream) update(ctx context.Context, change func() error) {
	st.run(func() error {
		st.mu.Lock()
		defer st.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		default:
		}
		if err := change(); err != nil {
			return err
		}
		return st.push()
	})
}

// denyEverything replaces the client's configuration, which would outlive the stream.
func (st *stream) denyEverything() {
	ctx, done := context.WithTimeout(context.Background(), denyTimeout)
	go func() {
		defer done()
		st.update(ctx, func() error {
			for _, t := range st.targets {
				t.deny()
			}
			return nil
		})
	}()
	<-ctx.Done()
}

func (st *stream) receive(req *discoveryv3.DiscoveryRequest) error {
	for {
		if k := kind(slices.Index(typeURLs[:], req.TypeUrl)); k >= 0 {
			st.update(st.ctx, func() error {
				st.acknowledge(k, req)
				return st.subscribe(k, req)
			})
		}
		req.Reset()
		if err := st.Stream.RecvMsg(req); err != nil {
			return err
		}
	}
}

// acknowledge applies an ACK or NACK to all responses up to its nonce: a client may
// answer several with one request.
func (st *stream) acknowledge(k kind, req *discoveryv3.DiscoveryRequest) {
	nonce, _ := strconv.ParseUint(req.ResponseNonce, 10, 64) // 0 acknowledges nothing
	var rejected string
	if req.ErrorDetail != nil {
		rejected = fmt.Sprintf("xDS NACK: %.*q", limits.RejectedLen, req.ErrorDetail.Message)
	}
	for _, w := range st.watches[k] {
		if w.unacked != 0 && w.unacked <= nonce {
			w.unacked, w.rejected = 0, rejected
		}
	}
}

// subscribe replaces the watches of one type. Wildcard subscriptions match nothing.
func (st *stream) subscribe(k kind, req *discoveryv3.DiscoveryRequest) error {
	slices.Sort(req.ResourceNames)
	names := slices.Compact(req.ResourceNames)
	if slices.Equal(names, st.names[k]) {
		return nil
	}
	if len(names) > maxNames {
		return refusal.Field("resource_names", "has %d names: the limit is %d", len(names), maxNames)
	}
	watches := make([]*watch, len(names))
	for i, name := range names {
		if watches[i] = st.find(k, name); watches[i] != nil {
			continue
		}
		service := k.service(name)
		t, err := st.target(service, versionOf(req.VersionInfo, service))
		if err != nil {
			return err
		}
		watches[i] = &watch{name: name, target: t}
		t.watches = append(t.watches, watches[i])
	}
	before := st.watches[k]
	st.names[k], st.watches[k] = names, watches
	for _, w := range before {
		if st.find(k, w.name) == nil {
			st.unwatch(w)
		}
	}
	return nil
}

func (st *stream) find(k kind, name string) *watch {
	if i, found := slices.BinarySearch(st.names[k], name); found {
		return st.watches[k][i]
	}
	return nil
}
