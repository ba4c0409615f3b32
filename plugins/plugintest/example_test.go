package plugintest_test

import (
	"context"
	"fmt"
	"log"

	"github.com/dodona-project/dodona/plugins/plugintest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Call shows how a host would interpret a reply: here, a value above the query's threshold.
func ExampleCall() {
	p := plugin.Analysis("constant", "0.1.0", func(context.Context, *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
		return &pluginv1.EvaluateReply{Value: 0.2, HasValue: true}, nil
	})
	req := &pluginv1.EvaluateRequest{Query: &donav1.AnalysisQuery{MaxValue: 0.1, TimeoutMs: 60_000}}
	reply, _, err := plugintest.Call(context.Background(), plugintest.InProcess(p), req, nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(reply.(*pluginv1.EvaluateReply).GetVerdict())
	// Output: VERDICT_BREACH
}
