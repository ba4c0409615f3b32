package builtin_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/internal/spec/backend"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/plugintest"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// needs are what built-ins are configured with to be tested.
var needs = map[string][]plugintest.Option{
	"probe":              {plugintest.Env(builtin.ProbeAllow, "loopback"), plugintest.Config(`{"allow":["loopback"]}`)},
	"analysis/http-json": {plugintest.Config(`{"url":"http://${TARGET}/","path":"value"}`)},
	"analysis/exec":      {plugintest.Config(`{"command":"unknown"}`)},
	"probe/exec":         {plugintest.Config(`{"command":"unknown","allow":["loopback"]}`)},
}

// inTests are the built-ins that are tested in this process each time: one of each
// kind. With faults all of them are.
var inTests = []string{"strategy/priority", "analysis/sequential", "probe/http"}

// TestConformance: every built-in keeps the promises of a plugin, in a process and
// in this one.
func TestConformance(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	commands := commandDir(t)
	installScript(t, commands, "exit 3", external.Command{Name: "unknown"})
	t.Setenv(plugins.CommandDirEnv, commands.Path()) // for the runs in this process
	// webhook calls only a server that it knows at its start, which the suite's own is not.
	judge := httptest.NewUnstartedServer(http.NotFoundHandler())
	judge.Config.SetKeepAlivesEnabled(false)
	judge.Start()
	t.Cleanup(judge.Close)
	servers := `[{"URL":"` + judge.URL + `"}]`
	t.Setenv(backend.Env, servers)
	options := func(id plugins.ID) []plugintest.Option {
		o := slices.Concat(needs[string(id.Kind)], needs[id.String()])
		if id.Name == "webhook" {
			o = append(o, plugintest.Env(backend.Env, servers), plugintest.Config(`{"url":"`+judge.URL+`/judge"}`))
		}
		if id.Name == "exec" { // each call starts a process
			o = append(o, plugintest.Env(plugins.CommandDirEnv, commands.Path()), plugintest.Quick())
		}
		if !everyCall || os.Getenv("CI") != "" && !slices.Contains(inTests, id.String()) {
			o = append(o, plugintest.Quick())
		}
		return o
	}
	ids := map[plugins.ID]*plugin.Plugin{}
	for _, p := range builtin.All() {
		kind, _ := plugins.KindOf(p.Kind())
		ids[plugins.ID{Kind: kind, Name: p.Name()}] = p
	}
	// They mostly wait, so more run at once than there are processors.
	reports := sync.Map{}
	var all sync.WaitGroup
	turn := make(chan struct{}, 4)
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		turn = make(chan struct{}, 2) // the race detector makes them CPU-bound
	}
	for id := range ids {
		all.Go(func() {
			turn <- struct{}{}
			defer func() { <-turn }()
			report, err := plugintest.Test(t.Context(), plugintest.Builtin(exe, id).With(options(id)...))
			if err != nil {
				t.Error(err)
				return
			}
			reports.Store(id, report)
		})
	}
	all.Wait()
	for id, p := range ids {
		t.Run(id.String()+"/process", func(t *testing.T) {
			report, _ := reports.Load(id)
			report.(*plugintest.Report).Tell(t)
		})
		t.Run(id.String()+"/in-process", func(t *testing.T) {
			if !everyCall && !slices.Contains(inTests, id.String()) {
				t.Skip("with faults only: one of each kind is tested here each time")
			}
			// This run only adds the search for leaked goroutines, which needs few calls.
			plugintest.Run(t, plugintest.InProcess(p).With(append(options(id), plugintest.Quick())...))
		})
	}
}
