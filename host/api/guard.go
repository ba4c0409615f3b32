package api

import (
	"context"
	"errors"
	"runtime/debug"
	"strings"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/internal/access"
	"github.com/dodona-project/dodona/host/internal/cluster"
)

// guard is the admission path that all transports share.
type guard struct {
	dev       bool
	plaintext bool
	waiting   bool // there is no control plane yet
	log       hclog.Logger
	limiters  *limiters
	lookups   *limiters // separate, so that unauthenticated callers cannot evict the others
	metrics   *metrics
	parsing   parsing
	pressure  pressure
	door      *door
	tokens    *access.Tokens
	monitor   *cluster.Monitor

	environment string
	published   Environment
	sendTimeout time.Duration
	longest     time.Duration // of a stream of a worker or checker
}

// client is the result of a transport's authentication.
type client struct {
	*caller
	address string          // without the port
	gone    context.Context // cancelled with a status when the credential stops being valid; may be nil
}

// serve runs one call of an authenticated client: authorization by role, load
// shedding, rate and concurrency limits, deadline, panic recovery, error mapping and
// metrics. req is nil if it is not decoded yet. The transport must pass every decoded
// request to [caller.authorize].
func (g *guard) serve(ctx context.Context, c client, method string, stream bool, req any, run func(ctx context.Context, maxBytes int) error) (err error) {
	begin := time.Now()
	defer func() { g.metrics.observe(method, err, time.Since(begin)) }()
	defer g.recover(method, &err)
	if method == donav1.Identity_IssueSvid_FullMethodName {
		if c.caller, err = c.forRenewal(); err != nil {
			return err
		}
	}
	rule := ruleOf(method) // the zero rule allows no role
	if err := g.admit(ctx, c, method, &rule, stream, req); err != nil {
		return err
	}
	if limit := g.door.caps.StreamsPerPeer; limit > 0 && !g.dev {
		at := seat{c.actor, c.address}
		if !g.door.start(at) {
			return status.Errorf(codes.ResourceExhausted, "the limit of %d concurrent calls for this identity and address is reached", limit)
		}
		defer g.door.release(at, 0, 1)
	}
	ctx = context.WithValue(ctx, callerKey{}, c.caller)
	if !stream {
		ctx, cancel := context.WithTimeout(ctx, rule.Deadline())
		defer cancel()
		return answer(g.log, method, run(ctx, rule.MaxBytes))
	}
	if gone := c.gone; gone != nil {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(gone, func() { cancel(context.Cause(gone)) })()
	}
	if lasts := g.lasts(method); lasts > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, lasts, longEnough(lasts))
		defer cancel()
	}
	err = run(ctx, rule.MaxBytes)
	if cause := context.Cause(ctx); err != nil && (ended(ctx) || status.Code(cause) == codes.Unavailable || errors.Is(cause, errLongEnough)) {
		err = cause
	}
	return answer(g.log, method, err)
}

// reject counts a call that a transport turned down before serve.
func (g *guard) reject(method string, err error) error {
	g.metrics.observe(method, err, 0)
	return err
}

func (g *guard) admit(ctx context.Context, c client, method string, rule *Rule, stream bool, req any) error {
	if rule.DevOnly && !g.dev || !c.may(rule.Roles) {
		return status.Error(codes.PermissionDenied, "this identity may not call this method")
	}
	if g.waiting && needsStore(method) {
		return status.Error(codes.Unavailable, "this host is waiting for its store (see its log or status); try another host or retry later")
	}
	if sendsConfig(method) && g.monitor.Held() {
		return answer(g.log, method, errHeld)
	}
	if err := g.overheard(method, c.address); err != nil {
		return err
	}
	if err := g.placed(ctx, c.caller, rule); err != nil {
		return answer(g.log, method, err)
	}
	if !g.pressure.serves(class(*rule, req), stream, time.Now()) {
		g.metrics.shed.Inc()
		return shed()
	}
	if wait := g.limiters.take(method, c.actor, *rule); wait > 0 {
		return tooOften(*rule, wait)
	}
	return nil
}

// needsStore reports whether a method is unavailable while the host waits for its store.
func needsStore(method string) bool {
	for _, service := range []grpc.ServiceDesc{donav1.ControlPlane_ServiceDesc, donav1.Access_ServiceDesc, controlplanev1.CheckerControlPlane_ServiceDesc,
		controlplanev1.WorkerControlPlane_ServiceDesc, controlplanev1.PoolAdmin_ServiceDesc, donav1.Insights_ServiceDesc, donav1.Declarative_ServiceDesc,
		donav1.EndpointSync_ServiceDesc} {
		if strings.HasPrefix(method, "/"+service.ServiceName+"/") {
			return true
		}
	}
	return method == adsMethod || method == lrsMethod || method == ofrepMethod
}

// ended reports whether a stream was cancelled because its credential became invalid.
func ended(ctx context.Context) bool { return status.Code(context.Cause(ctx)) == codes.Unauthenticated }

func (g *guard) recover(method string, err *error) {
	if p := recover(); p != nil {
		g.metrics.panics.Inc()
		g.log.Error("a call panicked", "method", method, "panic", p, "stack", string(debug.Stack()))
		*err = status.Error(codes.Internal, "internal error; see the host log")
	}
}
