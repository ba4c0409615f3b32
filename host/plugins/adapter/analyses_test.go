package adapter

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

func TestMain(m *testing.M) {
	plugins.Dispatch(nil) // the host starts this program again as its watchdog
	m.Run()
}

func TestUsersPluginGetsNoIdentity(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	received := make(chan *pluginv1.Rehearsal, 1)
	namesake := plugin.Analysis(rehearse.Provider, "1.0.0", func(_ context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
		received <- req.Rehearsal
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS}, nil
	})
	server, err := plugin.NewServer(namesake, hclog.NewNullLogger())
	must(err)
	dir, err := os.MkdirTemp("", "dona-*") // short enough for a socket
	must(err)
	defer func() { _ = os.RemoveAll(dir) }()
	listener, err := net.Listen("unix", filepath.Join(dir, "plugin"))
	must(err)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	id := plugins.ID{Kind: plugins.KindAnalysis, Name: rehearse.Provider}
	host, err := plugins.New(plugins.Options{
		Attached: map[plugins.ID]string{id: listener.Addr().String()}, Logger: hclog.NewNullLogger(),
	})
	must(err)
	must(host.Start(t.Context()))
	defer host.Stop(context.Background())
	must(host.Await(t.Context(), id.Kind, id.Name))
	_, err = analysis.New(NewAnalyses(host, nil)).Evaluate(t.Context(), id.Name, &pluginv1.EvaluateRequest{
		Service: "web", Query: &donav1.AnalysisQuery{Name: rehearse.CheckName, Provider: id.Name},
		Rehearsal: &pluginv1.Rehearsal{MtlsAddresses: []string{"127.0.0.1:1"}},
	})
	must(err)
	if in := <-received; in.Identity != nil || len(in.MtlsAddresses) != 1 {
		t.Errorf("it got %v", in)
	}
}
