package plugintest

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

func probeOf(check plugin.ProbeFunc) Target {
	return InProcess(plugin.Probe("test", "0.1.0", check)).With(Quick())
}

func TestWarningWithoutAnyResult(t *testing.T) {
	analysisOf := func(evaluate func() (*pluginv1.EvaluateReply, error)) Target {
		return InProcess(plugin.Analysis("test", "0.1.0", func(context.Context, *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
			return evaluate()
		})).With(Quick(), Env("TOKEN", "hunter22"))
	}
	var calls atomic.Int32
	for name, c := range map[string]struct {
		target Target
		want   string
	}{
		"an error": {analysisOf(func() (*pluginv1.EvaluateReply, error) {
			return nil, errors.New("KeyError: 'dsn'\nhunter22")
		}), `first error: "KeyError: 'dsn' ***"`},
		"a backend error": {analysisOf(func() (*pluginv1.EvaluateReply, error) {
			return &pluginv1.EvaluateReply{BackendError: true, Detail: "no database"}, nil
		}), "no database"},
		"no data": {analysisOf(func() (*pluginv1.EvaluateReply, error) { return &pluginv1.EvaluateReply{}, nil }), ""},
		"one value": {analysisOf(func() (*pluginv1.EvaluateReply, error) {
			if calls.Add(1) == 100 {
				return &pluginv1.EvaluateReply{HasValue: true}, nil
			}
			return nil, errors.New("busy")
		}), ""},
		"inconclusive": {probeOf(func(context.Context, *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
			return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_INCONCLUSIVE, Detail: "no driver"}, nil
		}), "no driver"},
		"a failure": {probeOf(func(context.Context, *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
			return failure(controlplanev1.ErrorClass_ERROR_CLASS_REFUSED), nil
		}), ""},
	} {
		result := perform(t.Context(), c.target, checkNamed(t, "concurrency"))
		text := strings.Join((&Report{Results: []Result{result}}).Lines(), "\n")
		warned := strings.Contains(text, "warning: none of 200 calls returned a result")
		if result.Status != Passed || warned != (c.want != "") || !strings.Contains(text, c.want) {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}

func failure(class controlplanev1.ErrorClass) *pluginv1.CheckReply {
	return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: class}
}

func TestOtherProtocolsAreNotKeptWaiting(t *testing.T) {
	for name, request := range map[string]string{"PostgreSQL": "\x00\x00\x00\x08\x04\xd2\x16\x2f", "MySQL": ""} {
		var timeouts atomic.Int32
		target := probeOf(func(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", req.GetEndpointAddress())
			if err != nil {
				return nil, err
			}
			defer func() { _ = conn.Close() }()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			_, _ = io.WriteString(conn, request)
			if response, _ := io.ReadAll(conn); len(response) > 0 || ctx.Err() != nil {
				timeouts.Add(1)
			}
			return failure(controlplanev1.ErrorClass_ERROR_CLASS_RESET), nil
		})
		target.firstByteWait = firstByteWaitFor(t.Context(), target)
		if request == "" && target.firstByteWait == 0 {
			t.Fatalf("%s: the trial did not detect that the probe waits for a greeting", name)
		}
		result := perform(t.Context(), target, checkNamed(t, "concurrency"))
		if result.Status != Passed || timeouts.Load() > 0 {
			t.Errorf("%s: %+v; %d calls timed out or got an HTTP response", name, result, timeouts.Load())
		}
	}
}

// Node's fetch compiles its parser after it has connected, and hangs if the server closes meanwhile.
func TestASlowFirstRequestIsAnswered(t *testing.T) {
	var unanswered atomic.Int32
	// Each target stands for a new process, whose first request is slow.
	newTarget := func() Target {
		var warmUp sync.Once
		return probeOf(func(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", req.GetEndpointAddress())
			if err != nil {
				return nil, err
			}
			defer func() { _ = conn.Close() }()
			warmUp.Do(func() { time.Sleep(800 * time.Millisecond) })
			_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
			if response, _ := io.ReadAll(conn); !strings.HasSuffix(string(response), "ok") {
				unanswered.Add(1)
			}
			return failure(controlplanev1.ErrorClass_ERROR_CLASS_RESET), nil
		})
	}
	target := newTarget()
	target.firstByteWait = firstByteWaitFor(t.Context(), newTarget())
	unanswered.Store(0)
	result := perform(t.Context(), target, checkNamed(t, "concurrency"))
	if result.Status != Passed || unanswered.Load() > 0 {
		t.Errorf("%+v; %d requests got no response", result, unanswered.Load())
	}
}

func TestProbesThatWaitForTheirTimeout(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	var hangCalls, panicCalls atomic.Int32
	release := make(chan struct{})
	defer close(release)
	timeout := failure(controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT)
	for _, c := range []struct {
		name, check string
		want        Status
		atTimeout   func(context.Context) (*pluginv1.CheckReply, error)
	}{
		{"reports it", "concurrency", Passed, func(context.Context) (*pluginv1.CheckReply, error) { return timeout, nil }},
		{"reports it", "inputs", Passed, func(context.Context) (*pluginv1.CheckReply, error) { return timeout, nil }},
		{"returns a gRPC error", "concurrency", Passed, func(ctx context.Context) (*pluginv1.CheckReply, error) {
			return nil, status.FromContextError(ctx.Err()).Err()
		}},
		{"hangs once", "concurrency", Failed, func(context.Context) (*pluginv1.CheckReply, error) {
			if hangCalls.Add(1) == 100 {
				<-release
			}
			return timeout, nil
		}},
		{"panics once", "concurrency", Failed, func(context.Context) (*pluginv1.CheckReply, error) {
			if panicCalls.Add(1) == 100 {
				panic("a race")
			}
			return timeout, nil
		}},
		{"leaks", "leaks", Failed, func(context.Context) (*pluginv1.CheckReply, error) {
			go func() { <-release }()
			return timeout, nil
		}},
	} {
		target := probeOf(func(ctx context.Context, _ *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
			<-ctx.Done()
			return c.atTimeout(ctx)
		})
		target.waits = waitsForTimeout(t.Context(), target)
		if !target.waits {
			t.Fatalf("a probe that %s was not detected", c.name)
		}
		if result := perform(t.Context(), target, checkNamed(t, c.check)); result.Status != c.want {
			t.Errorf("a probe that %s: %+v", c.name, result)
		}
	}
}
