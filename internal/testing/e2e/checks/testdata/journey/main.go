// Command journey is an analysis plugin. It names each line of the canary's page /failures as a
// difference, and quotes its password and some markup in the evidence.
package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

func main() { plugin.Serve(plugin.Analysis("journey", "1.0.0", evaluate, plugin.OwnVerdict())) }

func evaluate(_ context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	switch {
	case req.GetQuery().GetQuery() == "pass":
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Evidence: []byte(`{"passed":true}`)}, nil
	case req.GetQuery().GetQuery() == "picture":
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH, Evidence: []byte("\x89PNG\r\n\x1a\n\x00\x00")}, nil
	case req.GetQuery().GetQuery() == "tests":
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH, Detail: describeTests(req.GetTests())}, nil
	case len(req.GetCanaryAddresses()) == 0:
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING}, nil
	}
	response, err := http.Get("http://" + req.GetCanaryAddresses()[0] + "/failures")
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	page, err := io.ReadAll(response.Body)
	if err != nil || len(page) == 0 {
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS}, err
	}
	names := strings.Split(string(page), "\n")
	return &pluginv1.EvaluateReply{
		Verdict: donav1.Verdict_VERDICT_BREACH, Detail: fmt.Sprintf("failed tests: %d", len(names)), Differences: names,
		Evidence: fmt.Appendf(nil, "\x1b[31mTimeoutError\x1b[0m: no button\n```\n</textarea><em>Save</em>\npassword %s\n", os.Getenv("PASSWORD")),
	}, nil
}

func describeTests(results *donav1.TestResults) string {
	text := fmt.Sprintf("received %d runs", len(results.GetRuns()))
	for _, test := range results.GetTests() {
		text += fmt.Sprint("; ", test.GetName(), " ", test.GetOutcomes())
	}
	return text
}
