// Command dona-compare replaces the built-in comparison. It rejects only failures, sets its own
// evidence, and returns no state.
package main

import (
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

func main() { plugin.Serve(plugin.Analysis("dona-compare", "1.0.0", evaluate, plugin.OwnVerdict())) }

func evaluate(_ context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	canary := req.GetComparison().GetAll().GetCanary()
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Detail: "no failures", Evidence: []byte(canary.String())}
	if canary.GetRequests() < 20 {
		reply.Verdict, reply.Detail = donav1.Verdict_VERDICT_MISSING, "too few requests"
	}
	for _, s := range canary.GetSymptoms() {
		if s.GetSymptom() == "failure" && s.GetRequests() >= 10 {
			reply.Verdict, reply.Detail = donav1.Verdict_VERDICT_BREACH, "the override saw failures"
		}
	}
	return reply, nil
}
