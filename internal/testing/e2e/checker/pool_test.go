// Package checker tests the proxy-checker program against a real host and real
// proxies: results, failover, probe plugins, network outages and large pools.
package checker

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// newProbe is the name under which this test binary serves as a probe plugin.
const newProbe = "probe-of-the-test"

func TestMain(m *testing.M) {
	if exe, _ := os.Executable(); filepath.Base(os.Args[0]) == newProbe || filepath.Base(exe) == newProbe {
		plugin.Serve(plugin.Probe(newProbe, "1.0.0", func(context.Context, *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
			return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS, Detail: "by the new probe"}, nil
		}))
	}
	m.Run()
}

// pool is a host with one upstream.
type pool struct {
	*systest.Host
	t     *testing.T
	admin controlplanev1.PoolAdminClient
}

func startPool(t *testing.T, flags ...string) *pool {
	t.Helper()
	h := systest.NewHost(t)
	h.Flags = slices.Concat(h.Flags, []string{"--check-interval", "1s", "--check-timeout", "2s"}, flags)
	h.Serve()
	return &pool{h, t, controlplanev1.NewPoolAdminClient(h.Dial())}
}

// publish configures the upstream with these proxies and further settings in YAML.
func (p *pool) publish(addresses []string, settings string) {
	p.t.Helper()
	p.publishDocument(fmt.Sprintf(`
cluster: {id: c1}
upstreams:
  - name: dc
    protocol: http
    allowAddresses: [loopback]
    source: {type: static, proxies: [%s]}
    %s
routings:
  - {name: all, upstreams: [{name: dc}]}
`, strings.Join(addresses, ", "), settings))
}

func (p *pool) publishDocument(yaml string) {
	p.t.Helper()
	request := &controlplanev1.PublishConfigRequest{Yaml: yaml}
	var err error
	systest.Until(p.t, "the host's probe plugin", func() bool {
		_, err = p.admin.PublishConfig(p.t.Context(), request)
		return status.Code(err) != codes.Unavailable
	})
	systest.Must(p.t, err)
}

// proxies lists the proxies in a state, or all if state is empty.
func (p *pool) proxies(state string) []*controlplanev1.ProxyStatus {
	p.t.Helper()
	resp, err := p.admin.ListProxies(p.t.Context(), &controlplanev1.ListProxiesRequest{State: state})
	systest.Must(p.t, err)
	return resp.Proxies
}

func (p *pool) await(n int, state string) {
	p.t.Helper()
	systest.Until(p.t, fmt.Sprintf("%d proxies to be %s", n, state), func() bool { return len(p.proxies(state)) == n })
}

func address(s *proxytest.Server) string {
	return net.JoinHostPort(s.Proxy().Host, fmt.Sprint(s.Proxy().Port))
}

func startProxies(t *testing.T, n int, o proxytest.Options) (addresses []string) {
	o.Protocol = controlplanev1.Proxy_PROTOCOL_HTTP
	for range n {
		addresses = append(addresses, address(proxytest.Start(t, o)))
	}
	return addresses
}

// checker is a running proxy-checker.
type checker struct {
	*systest.Process
	admin string
}

// startChecker starts a checker whose probe may connect to loopback addresses.
func (p *pool) startChecker(id string, args ...string) *checker {
	p.t.Helper()
	s := p.System
	config := s.Write("checker.yaml", "controlPlane: {tls: {mode: disabled}}\nchecker: {drain: 5s}\nplugins: {probe: {proxy: {env: {PROBE_ALLOW: loopback}}}}\n")
	admin := s.Address()
	return &checker{s.Start(id, nil, s.Program("proxy-checker"), append([]string{
		"-control-plane", p.GRPC, "-checker-id", id, "-instance-id", id + "-1", "-config", config, "-admin-listen", admin, "-log-level", "debug",
	}, args...)...), admin}
}

func (c *checker) get(path string) (int, string) { return systest.Get("http://" + c.admin + path) }

func (c *checker) ready() bool { code, _ := c.get("/readyz"); return code == http.StatusOK }

func (c *checker) metric(name string) string { return systest.Metric(c.admin, "proxy_checker_"+name) }

func (c *checker) positive(metric string) bool { n := c.metric(metric); return n != "" && n != "0" }
