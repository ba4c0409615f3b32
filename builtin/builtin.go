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
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal"
	"github.com/dodona-project/dodona/builtin/analysis/sequential"
	"github.com/dodona-project/dodona/builtin/analysis/webhook"
	execprobe "github.com/dodona-project/dodona/builtin/probe/exec"
	"github.com/dodona-project/dodona/builtin/probe/grpc"
	"github.com/dodona-project/dodona/builtin/probe/http"
	"github.com/dodona-project/dodona/builtin/probe/proxy"
	"github.com/dodona-project/dodona/builtin/probe/tcp"
	"github.com/dodona-project/dodona/builtin/probe/tls"
	"github.com/dodona-project/dodona/builtin/strategy/consistenthash"
	"github.com/dodona-project/dodona/builtin/strategy/leastconnections"
	"github.com/dodona-project/dodona/builtin/strategy/peakewma"
	"github.com/dodona-project/dodona/builtin/strategy/priority"
	"github.com/dodona-project/dodona/builtin/strategy/random"
	"github.com/dodona-project/dodona/builtin/strategy/roundrobin"
	"github.com/dodona-project/dodona/builtin/strategy/samezone"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
	"github.com/dodona-project/dodona/plugins"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// version is the host's version, because built-in plugins are released with it.
var version = strings.TrimPrefix(buildinfo.Version(), "v")

// ProbeAllow is the environment variable that lets the built-in probes check
// addresses that they refuse by default: loopback, link-local, metadata.
const ProbeAllow = "PROBE_ALLOW"

// probeCalls is how many checks a built-in probe makes at once.
const probeCalls = 1024

// commandCalls is how many commands an exec built-in runs concurrently.
const commandCalls = 64

// All returns the built-in plugins.
func All() []*plugin.Plugin {
	return []*plugin.Plugin{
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
		plugin.Analysis(comparison.Provider, version, comparison.Evaluate, plugin.Replay(), plugin.OwnVerdict(),
			plugin.Summary("compares the canary's statuses, response lengths and latency with stable's")),
		plugin.AnalysisOf(rehearsal.Provider, version, rehearsalAnalysis{}, plugin.OwnVerdict(),
			plugin.Summary("requests the same pages from the canary and stable, and compares the responses")),
		plugin.AnalysisOf(webhook.Name, version, webhook.Analysis{}, plugin.Replay(), plugin.OwnVerdict(),
			plugin.Summary("measurement or verdict from your own HTTP endpoint")),
		plugin.AnalysisOf(httpjson.Name, version, httpjson.Analysis{}, plugin.Replay(), plugin.OwnVerdict(), plugin.Preflight(),
			plugin.Summary("numbers, time series or a status from a JSON API")),
		plugin.AnalysisOf(execanalysis.Name, version, execanalysis.Analysis{}, plugin.Replay(), plugin.OwnVerdict(), plugin.Preflight(), plugin.MaxConcurrency(commandCalls),
			plugin.Summary("exit code or output of an installed command")),
		plugin.ProbeOf(execprobe.Name, version, execprobe.Probe{}, plugin.MaxConcurrency(commandCalls),
			plugin.Summary("health check by an installed command, such as a Nagios plugin")),
		plugin.ProbeOf(http.Name, version, http.Probe{}, plugin.MaxConcurrency(probeCalls),
			plugin.Summary("HTTP status and body check")),
		plugin.ProbeOf(tcp.Name, version, tcp.Probe{}, plugin.MaxConcurrency(probeCalls),
			plugin.Summary("TCP connection check")),
		plugin.ProbeOf(grpc.Name, version, grpc.Probe{}, plugin.MaxConcurrency(probeCalls),
			plugin.Summary("gRPC health check (grpc.health.v1)")),
		plugin.ProbeOf(tls.Name, version, tls.Probe{}, plugin.MaxConcurrency(probeCalls),
			plugin.Summary("TLS handshake and certificate expiry check")),
		plugin.ProbeOf(proxy.Name, version, proxyProbe{}, plugin.MaxConcurrency(probeCalls),
			plugin.Summary("upstream proxy handshake, exit address and target check")),
	}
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

// proxyProbe adds the settings that are not part of package proxy's API.
type proxyProbe struct{}

type proxyConfig struct {
	proxy.Config
	UserAgent string `json:"user_agent,omitempty" jsonschema:"maxLength=512,pattern=^[ -~]*$,description=User-Agent of URL checks; defaults to dodona-probe"`
}

func (proxyProbe) Configure(_ context.Context, c proxyConfig) error { return c.Check() }

func (proxyProbe) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	c, _ := plugin.Config[proxyConfig](ctx)
	return proxy.Probe{}.CheckWith(proxycheck.WithUserAgent(ctx, c.UserAgent), c.Config, req), nil
}
