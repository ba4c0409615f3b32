// Package probe lists the built-in probes. proxy-checker uses this list instead of package
// builtin, so that it links no strategy, analysis or browser.
package probe

import (
	"context"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/command"
	"github.com/dodona-project/dodona/builtin/probe/exec"
	"github.com/dodona-project/dodona/builtin/probe/grpc"
	"github.com/dodona-project/dodona/builtin/probe/http"
	"github.com/dodona-project/dodona/builtin/probe/proxy"
	"github.com/dodona-project/dodona/builtin/probe/tcp"
	"github.com/dodona-project/dodona/builtin/probe/tls"
	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// probeCalls is how many checks a built-in probe makes at once.
const probeCalls = 1024

// All returns the built-in probes.
func All() []*plugin.Plugin {
	version := strings.TrimPrefix(buildinfo.Version(), "v")
	return []*plugin.Plugin{
		plugin.ProbeOf(exec.Name, version, exec.Probe{}, plugin.MaxConcurrency(command.MaxConcurrency),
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
