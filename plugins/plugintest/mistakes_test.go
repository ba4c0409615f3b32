package plugintest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// passesWith requires that the check passes, with a warning that contains want, or none if that is empty.
func passesWith(t *testing.T, target Target, check, want string) {
	t.Helper()
	result := perform(t.Context(), target, checkNamed(t, check))
	warnsAsWanted := (result.warning == "") == (want == "") && strings.Contains(result.warning, want)
	if result.Status != Passed || !warnsAsWanted {
		t.Errorf("want a pass with the warning %q, got %+v", want, result)
	}
}

func TestWarningForSuccessOnAClosedPort(t *testing.T) {
	dialing := func(ignoreError bool) Target {
		return probeOf(func(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", req.GetEndpointAddress())
			if err == nil {
				_ = conn.Close()
			} else if !ignoreError {
				return failure(controlplanev1.ErrorClass_ERROR_CLASS_REFUSED), nil
			}
			return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}, nil
		})
	}
	passesWith(t, dialing(true), "no-late-success", "SUCCESS for a closed port")
	passesWith(t, dialing(false), "no-late-success", "")
}

func TestWarningForAnErrorWithAddresses(t *testing.T) {
	type evaluate = func(context.Context, *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error)
	noData := func(context.Context, *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
		return &pluginv1.EvaluateReply{}, nil
	}
	fails := func(context.Context, *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
		return nil, errors.New("AttributeError: canary_address hunter22")
	}
	panics := func(context.Context, *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) { panic("a typo") }
	calls := func(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
		own := req.GetQuery().GetPrometheusUrl()
		for _, address := range []string{req.CanaryAddresses[0], req.StableAddresses[0]} {
			if "http://"+address != own || req.Site != "" {
				return nil, errors.New("the request names another server")
			}
		}
		get, _ := http.NewRequestWithContext(ctx, http.MethodGet, own, nil)
		response, err := http.DefaultClient.Do(get)
		if err != nil {
			return nil, err
		}
		return &pluginv1.EvaluateReply{HasValue: true}, response.Body.Close()
	}
	for name, c := range map[string]struct {
		without, with evaluate
		want          string
	}{
		"an error":           {noData, fails, `"AttributeError: canary_address ***"`},
		"a panic":            {noData, panics, "a call with the addresses of both versions returned no result"},
		"a request":          {noData, calls, ""},
		"requires addresses": {fails, calls, ""},
	} {
		t.Run(name, func(t *testing.T) {
			target := InProcess(plugin.Analysis("test", "0.1.0", func(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
				if len(req.CanaryAddresses) == 0 {
					return c.without(ctx, req)
				}
				return c.with(ctx, req)
			}))
			passesWith(t, target.With(Quick(), Env("TOKEN", "hunter22")), "concurrency", c.want)
		})
	}
}

func TestDriversWithAMinimumTimeout(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	const minimum = 2100 * time.Millisecond
	wholeSeconds := func(timeout time.Duration) time.Duration { return max(minimum, timeout-time.Second) }
	timedOut := failure(controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT)
	for name, c := range map[string]struct {
		waits func(timeout time.Duration) time.Duration
		reply *pluginv1.CheckReply
		want  Status
	}{
		"whole seconds":   {wholeSeconds, timedOut, Passed},
		"a fixed timeout": {func(time.Duration) time.Duration { return minimum }, timedOut, Failed},
		"a late success":  {wholeSeconds, &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}, Failed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			target := probeOf(func(_ context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
				time.Sleep(c.waits(req.GetTimeout().AsDuration()))
				return &pluginv1.CheckReply{Result: c.reply.Result, ErrorClass: c.reply.ErrorClass}, nil
			})
			result := perform(t.Context(), target, checkNamed(t, "no-late-success"))
			if result.Status != c.want || strings.Contains(result.warning, "2s or more") != (c.want == Passed) {
				t.Errorf("%+v", result)
			}
		})
	}
}
