// Package admission decides whether the host serves a connection or a call. It terminates
// TLS, authenticates callers, enforces each method's [Rule], and applies connection, rate
// and memory limits.
//
// Package api installs a [Guard] in its gRPC server with [Guard.ServerOptions]. Package
// httpapi calls [Guard.Authenticate]. Both transports then go through [Guard.Serve].
package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/internal/refusal"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Guard admits calls from all transports, with shared limits and metrics. It is safe for
// concurrent use.
type Guard struct {
	opts     Options
	limiters *rateLimiters
	lookups  *rateLimiters // separate, so that unauthenticated callers cannot evict the others
	metrics  *metrics
	codec    requestCodec
	shedder  loadShedder
	conns    *connGate
	versions *versionCheck
}

// New returns a guard and registers its metrics.
func New(o Options) (*Guard, error) {
	o.setDefaults()
	m, err := newMetrics(o.Registerer)
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	versions := &versionCheck{host: o.Version, unsupported: map[instance]*activity{}}
	if o.Alarms != nil {
		o.Alarms.Poll("version", versions.alarms)
	}
	return &Guard{
		opts: o, limiters: newRateLimiters(), lookups: newRateLimiters(), metrics: m, versions: versions,
		codec: requestCodec{o.Codec, new(sync.Map)}, shedder: loadShedder{read: o.Memory}, conns: newConnGate(o, m),
	}, nil
}

// Rule returns a method's rule for a caller.
func (g *Guard) Rule(method string, c *authz.Caller) Rule { return g.opts.Policy(method, c) }

// MaxMessageBytes returns the size limit that applies to a request in addition to its rule's.
func (g *Guard) MaxMessageBytes() int { return g.opts.Bounds.MessageBytes }

// SendTimeout returns how long a send may block on a client that does not read.
func (g *Guard) SendTimeout() time.Duration { return g.opts.SendTimeout }

// Serve runs one call of an authenticated client: authorization by role, load
// shedding, rate and concurrency limits, the client's version, deadline, panic recovery,
// error mapping and metrics. req is nil if it is not decoded yet. The transport must pass
// every decoded request to [authz.Caller.Authorize].
func (g *Guard) Serve(ctx context.Context, c Client, method string, stream bool, req any, run func(ctx context.Context, maxBytes int) error) (err error) {
	begin := time.Now()
	defer func() { g.metrics.observe(method, err, time.Since(begin)) }()
	defer recoverCall(g.opts.Logger, g.metrics.panics, method, &err)
	if method == donav1.Identity_IssueSvid_FullMethodName {
		if c.Caller, err = renewingCaller(c.Caller); err != nil {
			return err
		}
	}
	rule := g.Rule(method, c.Caller)
	if err := g.admit(ctx, c, method, &rule, stream, req); err != nil {
		return err
	}
	done, err := g.versions.admit(c, rule.Purpose)
	if err != nil {
		return err
	}
	defer done()
	if limit := g.opts.Caps.StreamsPerPeer; limit > 0 && !g.opts.Dev {
		key := peerKey{c.Actor, c.address}
		if !g.conns.acquireCall(key) {
			return status.Errorf(codes.ResourceExhausted, "the limit of %d concurrent calls for this identity and address is reached", limit)
		}
		defer g.conns.release(key, 0, 1)
	}
	ctx = authz.NewContext(ctx, c.Caller)
	if !stream {
		ctx, cancel := context.WithTimeout(ctx, rule.Timeout)
		defer cancel()
		return rpcstatus.FromError(g.opts.Logger, method, run(ctx, rule.MaxBytes))
	}
	if invalidated := c.Invalidated; invalidated != nil {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(invalidated, func() { cancel(context.Cause(invalidated)) })()
	}
	if age := g.maxStreamAge(method); age > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, age, maxStreamAgeError(age))
		defer cancel()
	}
	err = run(ctx, rule.MaxBytes)
	if cause := context.Cause(ctx); err != nil && (credentialInvalid(ctx) || status.Code(cause) == codes.Unavailable || errors.Is(cause, errMaxStreamAge)) {
		err = cause
	}
	return rpcstatus.FromError(g.opts.Logger, method, err)
}

// Reject counts a call that a transport rejected before Serve, and returns err.
func (g *Guard) Reject(method string, err error) error {
	g.metrics.observe(method, err, 0)
	return err
}

func (g *Guard) admit(ctx context.Context, c Client, method string, rule *Rule, stream bool, req any) error {
	if rule.DevOnly && !g.opts.Dev || !rule.Allowed {
		return status.Error(codes.PermissionDenied, "this identity may not call this method")
	}
	if g.opts.WaitingForStore && !worksWithoutStore[method] {
		return errWaitingForStore
	}
	if sendsConfig(method) && g.opts.Monitor.Held() {
		return rpcstatus.FromError(g.opts.Logger, method, errHeld)
	}
	if err := g.requireSecureTransport(method, c.address); err != nil {
		return err
	}
	if err := g.checkEnvironment(ctx, c.Caller, method, rule); err != nil {
		return rpcstatus.FromError(g.opts.Logger, method, err)
	}
	if !g.shedder.allows(requestClass(*rule, req), stream, time.Now()) {
		g.metrics.shed.Inc()
		return sheddingError()
	}
	if wait := g.limiters.take(method, c.Actor, *rule); wait > 0 {
		return rateLimitError(*rule, wait)
	}
	return nil
}

// credentialInvalid reports whether a stream was cancelled because its credential became invalid.
func credentialInvalid(ctx context.Context) bool {
	return status.Code(context.Cause(ctx)) == codes.Unauthenticated
}

// returnsCredentials lists the methods whose responses contain proxy credentials.
var returnsCredentials = map[string]bool{
	controlplanev1.WorkerControlPlane_WatchSnapshots_FullMethodName:    true,
	controlplanev1.PoolAdmin_Extract_FullMethodName:                    true,
	controlplanev1.CheckerControlPlane_StreamCheckTasks_FullMethodName: true,
}

// requireSecureTransport denies a call that would send credentials in plaintext to another machine.
func (g *Guard) requireSecureTransport(method, address string) error {
	if !g.opts.Plaintext || !returnsCredentials[method] {
		return nil
	}
	if from, err := netip.ParseAddr(address); err == nil && from.Unmap().IsLoopback() {
		return nil
	}
	return status.Error(codes.PermissionDenied, "proxy credentials are sent in plaintext only over loopback; configure mTLS on hosts and workers")
}

// checkEnvironment denies workers and checkers from another environment. The published
// configuration's environment takes precedence over the host's, and that over the first member's.
func (g *Guard) checkEnvironment(ctx context.Context, c *authz.Caller, method string, rule *Rule) error {
	if c.ID.Environment == "" || rule.AnyRole {
		return nil
	}
	want := g.opts.Environment
	if g.opts.Published != nil {
		named, err := g.opts.Published(ctx)
		if err != nil {
			return err
		}
		want = cmp.Or(named, want)
	}
	if want == "" {
		if method == donav1.Identity_IssueSvid_FullMethodName { // a renewal must not decide the environment
			return nil
		}
		return g.opts.Members.Admit(ctx, c.ID)
	}
	g.opts.Members.Overrule()
	if c.ID.Environment != want {
		return refusal.New(refusal.Denied, "this identity belongs to environment %s, but this host serves %s", c.ID.Environment, want)
	}
	return nil
}

// isWorkerOrChecker reports whether a method belongs to the worker or checker service.
func isWorkerOrChecker(method string) bool {
	service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	return service == controlplanev1.WorkerControlPlane_ServiceDesc.ServiceName || service == controlplanev1.CheckerControlPlane_ServiceDesc.ServiceName
}

// maxStreamAge returns how long a stream may stay open; 0 means unlimited.
func (g *Guard) maxStreamAge(method string) time.Duration {
	if isWorkerOrChecker(method) {
		return g.opts.Bounds.StreamDuration
	}
	return 0
}

var errMaxStreamAge = errors.New("maximum stream age reached")

func maxStreamAgeError(age time.Duration) error {
	return &refusal.Error{Kind: refusal.Unavailable, Cause: errMaxStreamAge,
		Text: fmt.Sprintf("this stream reached the maximum age of %s: open a new one on any host", age)}
}

// recoverCall converts a handler's panic to INTERNAL. It must be deferred directly.
// panics may be nil.
func recoverCall(log hclog.Logger, panics prometheus.Counter, method string, err *error) {
	if p := recover(); p != nil {
		if panics != nil {
			panics.Inc()
		}
		log.Error("a call panicked", "method", method, "panic", p, "stack", string(debug.Stack()))
		*err = status.Error(codes.Internal, "internal error; see the host log")
	}
}
