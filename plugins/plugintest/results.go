package plugintest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	trialTimeout = time.Second
	// briefTimeout is that of the checks of a probe that waits for every timeout.
	briefTimeout = 20 * time.Millisecond
)

// waitsForTimeout detects a probe that gets no usable response from the suite's server and reports
// that on time, as a driver that reconnects does. A probe that overruns its timeout keeps the long
// one, and fails. The trial has its own process, because a first call could hide a race.
func waitsForTimeout(ctx context.Context, t Target) bool {
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	r := &run{target: t}
	defer r.close()
	c, err := r.caller(ctx, r.talking)
	if err != nil {
		return false // the checks report it
	}
	for range 2 { // the first call may only have been slow
		began := time.Now()
		o, err := probe.New(c).Check(ctx, c.id.Name, c.config, c.endpoint(trialTimeout))
		waited := time.Since(began) >= trialTimeout*3/4
		if !waited || unlessUnable(err) != nil || o.Result == controlplanev1.HealthObservation_RESULT_SUCCESS {
			return false
		}
	}
	return true
}

// check makes one valid call to a probe.
func (c *caller) check(ctx context.Context) error {
	o, err := probe.New(c).Check(ctx, c.id.Name, c.config, c.endpoint(callWait))
	c.results.add(o.Result != controlplanev1.HealthObservation_RESULT_INCONCLUSIVE, c.reason(o.Detail, err))
	return err
}

// CallWithin is how the probe's facade calls.
func (c *caller) CallWithin(ctx context.Context, within time.Duration, id plugins.ID, in plugins.Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (plugins.Identity, error) {
	return c.session.CallWithin(ctx, within, id, in, method, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		if c.waits {
			conn = briefConn{conn}
		}
		return ownTimeout(ctx, do(ctx, conn))
	})
}

// A briefConn sends checks with briefTimeout. The facade validates the response against the long
// timeout, so a busy machine cannot fail a call, and one that hangs still does.
type briefConn struct{ grpc.ClientConnInterface }

func (c briefConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	check := proto.CloneOf(req.(*pluginv1.CheckRequest))
	check.Timeout = durationpb.New(briefTimeout)
	return c.ClientConnInterface.Invoke(ctx, method, check, reply, opts...)
}

// ownTimeout turns a DEADLINE_EXCEEDED that a probe returned well before the call's deadline into
// an ordinary error. A probe that uses gRPC reports its target's timeout in this way.
func ownTimeout(ctx context.Context, err error) error {
	deadline, _ := ctx.Deadline()
	if status.Code(err) == codes.DeadlineExceeded && time.Until(deadline) > probe.Slack/2 {
		return status.Error(codes.Unknown, status.Convert(err).Message())
	}
	return err
}

// try sends an unusual request, and waits for up to callWait.
func (c *caller) try(ctx context.Context, req proto.Message) error {
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()
	check, isCheck := req.(*pluginv1.CheckRequest)
	if !isCheck {
		return c.send(ctx, req)
	}
	if !c.waits {
		return ownTimeout(ctx, c.send(ctx, req))
	}
	if timeout := check.GetTimeout(); timeout.IsValid() && timeout.AsDuration() > 0 {
		check.Timeout = durationpb.New(briefTimeout)
		return ownTimeout(ctx, c.send(ctx, req))
	}
	// Without a timeout, the probe may wait until the call is canceled.
	ctx, cancel = context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	if err := c.send(ctx, req); status.Code(err) != codes.DeadlineExceeded {
		return err
	}
	return nil
}

// reason returns a function that explains a call without a result.
func (c *caller) reason(detail string, err error) func() string {
	return func() string {
		var rpc interface{ GRPCStatus() *status.Status }
		if errors.As(err, &rpc) {
			detail = rpc.GRPCStatus().Message()
		}
		return line.Of(c.redact(detail), 300)
	}
}

// evaluateWithAddresses makes a call as in a rollout, with the suite's server as both versions. It
// returns a warning if the call has no result.
func (c *caller) evaluateWithAddresses(ctx context.Context) string {
	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout+slack)
	defer cancel()
	req := c.query()
	req.CanaryAddresses, req.StableAddresses = []string{c.peer}, []string{c.peer}
	req.StepDuration = durationpb.New(time.Minute)
	req.Query.TimeoutMs = uint32(timeout / time.Millisecond)
	m, err := analysis.New(c).Evaluate(ctx, c.id.Name, req)
	if err == nil && !m.Failed && !m.Invalid {
		return ""
	}
	return fmt.Sprintf(`a call with the addresses of both versions returned no result: %q; the suite's server responds "ok" to every request, `+
		"so if the plugin requires your service, test it with dona plugin call --address HOST:PORT", c.reason(m.Detail, err)())
}

// A tally records whether any call returned a result. It is safe for concurrent use.
type tally struct {
	mu             sync.Mutex
	calls, results int
	firstError     string
}

func (t *tally) add(result bool, reason func() string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.calls++
	if result {
		t.results++
	} else if t.firstError == "" {
		t.firstError = reason()
	}
}

// warning is empty unless every call failed.
func (t *tally) warning() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.calls == 0 || t.results > 0 {
		return ""
	}
	return fmt.Sprintf("none of %d calls returned a result, so only error handling was tested; first error: %q; "+
		"fix it, or give the plugin a working backend with --config or --env", t.calls, t.firstError)
}
