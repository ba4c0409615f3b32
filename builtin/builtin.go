// Package builtin lists the plugins that are compiled into the host, which loads them
// with [All]. Like external plugins, they run as separate processes: the host executes
// its own binary with a hidden argument, and [Dispatch], the first call in main, runs
// the plugin in that process.
package builtin

import (
	"context"
	"strings"

	execanalysis "github.com/dodona-project/dodona/builtin/analysis/exec"
	"github.com/dodona-project/dodona/builtin/analysis/httpjson"
	"github.com/dodona-project/dodona/builtin/analysis/prometheus"
	"github.com/dodona-project/dodona/builtin/analysis/sequential"
	"github.com/dodona-project/dodona/builtin/analysis/tests"
	"github.com/dodona-project/dodona/builtin/analysis/webhook"
	"github.com/dodona-project/dodona/builtin/internal/command"
	"github.com/dodona-project/dodona/builtin/probe"
	"github.com/dodona-project/dodona/builtin/strategy/consistenthash"
	"github.com/dodona-project/dodona/builtin/strategy/leastconnections"
	"github.com/dodona-project/dodona/builtin/strategy/peakewma"
	"github.com/dodona-project/dodona/builtin/strategy/priority"
	"github.com/dodona-project/dodona/builtin/strategy/random"
	"github.com/dodona-project/dodona/builtin/strategy/roundrobin"
	"github.com/dodona-project/dodona/builtin/strategy/samezone"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/plugins"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// version is the host's version, because built-in plugins are released with it.
var version = strings.TrimPrefix(buildinfo.Version(), "v")

// ProbeAllow is the environment variable that lets the built-in probes check
// addresses that they refuse by default: loopback, link-local, metadata.
const ProbeAllow = "PROBE_ALLOW"

// All returns the built-in plugins.
func All() []*plugin.Plugin {
	others := []*plugin.Plugin{
		plugin.Strategy(roundrobin.Name, version, roundrobin.Compile,
			plugin.Summary("weighted round robin")),
		plugin.StrategyOf(leastconnections.Name, version, leastconnections.Strategy{},
			plugin.Summary("fewest in-flight calls among a weighted random sample")),
		plugin.Strategy(random.Name, version, random.Compile,
			plugin.Summary("weighted random selection")),
		plugin.StrategyOf(priority.Name, version, priority.Strategy{},
			plugin.Summary("priority tiers with failover when a tier has no available candidate")),
		plugin.StrategyOf(consistenthash.Name, version, consistenthash.Strategy{},
			plugin.Summary("consistent hashing with bounded loads")),
		plugin.StrategyOf(peakewma.Name, version, peakewma.Strategy{},
			plugin.Summary("lowest latency times in-flight calls among a weighted random sample")),
		plugin.StrategyOf(samezone.Name, version, samezone.Strategy{},
			plugin.Summary("the caller's zone first, spilling over by capacity and health")),
		plugin.AnalysisOf("prometheus", version, prometheusAnalysis{}, plugin.Replay(), plugin.Preflight(),
			plugin.Summary("one instant query against a Prometheus-compatible API")),
		plugin.AnalysisOf(sequential.Name, version, sequential.Analysis{}, plugin.Replay(), plugin.OwnVerdict(),
			plugin.Summary("sequential error-rate test that stays valid under continuous monitoring")),
		plugin.Analysis(comparegate.Provider, version, comparison.Evaluate, plugin.Replay(), plugin.OwnVerdict(),
			plugin.Summary("compares the canary's statuses, response lengths and latency with stable's")),
		plugin.AnalysisOf(rehearse.Provider, version, rehearsalAnalysis{}, plugin.OwnVerdict(),
			plugin.Summary("requests the same pages from the canary and stable, and compares the responses")),
		plugin.Analysis(releasetests.Provider, version, tests.Evaluate, plugin.OwnVerdict(),
			plugin.Summary("compares the results of the release's own tests on the canary and stable")),
		plugin.AnalysisOf(webhook.Name, version, webhook.Analysis{}, plugin.Replay(), plugin.OwnVerdict(),
			plugin.Summary("measurement or verdict from your own HTTP endpoint")),
		plugin.AnalysisOf(httpjson.Name, version, httpjson.Analysis{}, plugin.Replay(), plugin.OwnVerdict(), plugin.Preflight(),
			plugin.Summary("numbers, time series or a status from a JSON API")),
		plugin.AnalysisOf(execanalysis.Name, version, execanalysis.Analysis{}, plugin.Replay(), plugin.OwnVerdict(), plugin.Preflight(), plugin.MaxConcurrency(command.MaxConcurrency),
			plugin.Summary("exit code or output of an installed command")),
	}
	return append(others, probe.All()...)
}

// Dispatch turns this process into a built-in plugin or the host's watchdog
// when it was started as one, and then never returns. It is the first statement
// of main.
func Dispatch() { plugins.Dispatch(All()) }

// prometheusAnalysis gives the provider's function what else a plugin has.
type prometheusAnalysis struct{}

func (prometheusAnalysis) Configure(_ context.Context, c prometheus.Config) error { return c.Check() }

func (prometheusAnalysis) Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	return prometheus.Evaluate(ctx, req)
}
