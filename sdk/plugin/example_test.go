package plugin_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"syscall"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// This analysis measures the canary's error rate. To unit test a plugin, call its function.
func ExampleAnalysis() {
	evaluate := func(_ context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
		w := req.GetCanary()
		if w.GetRequests() == 0 {
			return nil, nil // no data: MISSING
		}
		return &pluginv1.EvaluateReply{Value: float64(w.GetErrors()) / float64(w.GetRequests()), HasValue: true}, nil
	}
	p := plugin.Analysis("error-rate", "0.1.0", evaluate) // in main: plugin.Serve(p)

	reply, err := evaluate(context.Background(), &pluginv1.EvaluateRequest{Canary: &pluginv1.Window{Requests: 200, Errors: 5}})
	fmt.Println(p.Name(), reply.GetValue(), err)
	// Output: error-rate 0.025 <nil>
}

// This strategy weights each candidate by its capacity.
func ExampleStrategy() {
	compile := func(_ context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
		plan := &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN, Weights: map[string]uint32{}}
		for _, c := range req.GetCandidates() {
			plan.Weights[c.GetId()] = min(max(c.GetCapacity(), 1), 1_000_000)
		}
		return &pluginv1.CompileReply{Plan: plan}, nil
	}
	p := plugin.Strategy("by-capacity", "0.1.0", compile) // in main: plugin.Serve(p)

	reply, err := compile(context.Background(), &pluginv1.CompileRequest{Candidates: []*pluginv1.Candidate{{Id: "a", Capacity: 30}, {Id: "b"}}})
	fmt.Println(p.Name(), reply.GetPlan().GetWeights(), err)
	// Output: by-capacity map[a:30 b:1] <nil>
}

// This probe opens a TCP connection to an endpoint.
func ExampleProbe() {
	check := func(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", req.GetEndpointAddress())
		failure := controlplanev1.HealthObservation_RESULT_FAILURE
		switch {
		case err == nil:
			return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}, conn.Close()
		case errors.Is(err, syscall.ECONNREFUSED):
			return &pluginv1.CheckReply{Result: failure, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_REFUSED}, nil
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
			return &pluginv1.CheckReply{Result: failure, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT}, nil
		}
		return nil, err // the endpoint may not be at fault: INCONCLUSIVE
	}
	p := plugin.Probe("dial", "0.1.0", check) // in main: plugin.Serve(p)

	endpoint := httptest.NewServer(nil)
	defer endpoint.Close()
	reply, err := check(context.Background(), &pluginv1.CheckRequest{EndpointAddress: endpoint.Listener.Addr().String()})
	fmt.Println(p.Name(), reply.GetResult(), err)
	// Output: dial RESULT_SUCCESS <nil>
}
