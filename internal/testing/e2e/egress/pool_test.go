// Package egress tests a whole proxy pool with real clients: a host, a checker, two gateways
// and HTTP, HTTPS and SOCKS5 proxies, used by curl, git, Go, Node.js and Chromium.
package egress

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	reactionLimit   = 20 * time.Second // to start, reconnect, detect a dead proxy or extract one
	assignmentLimit = 30 * time.Second // to check and assign all proxies
	shutdownLimit   = 6 * time.Second
)

const (
	clientName     = "crawler"
	clientPassword = "open-sesame"
	proxyUser      = "ada"
	checkHost      = "ip.example"

	proxiesPerUpstream = 4 // two for each gateway, so that one can fail
	available          = controlplanev1.ProxyStatus_STATE_AVAILABLE
)

// Each upstream is named after its protocol, and receives the requests for NAME.example.
var upstreams = []string{"http", "https", "socks5"}

// pool is the system under test.
type pool struct {
	*systest.System
	t        *testing.T
	host     *systest.Host
	admin    controlplanev1.PoolAdminClient
	checker  *systest.Process
	gateways [2]*gateway
	proxies  []*proxy

	proxyPassword       string
	siteCert, proxyCert certificate
}

type gateway struct {
	*systest.Process
	id, listen, admin string
	scheme            string
	instances         []*systest.Process // one for each start
}

// startPool starts everything and waits until the gateways serve every upstream.
func startPool(t *testing.T) *pool { return startPoolAt(t, "http") }

// startPoolAt is startPool with the scheme of the gateways' URLs. With https, the gateways
// present the sites' certificate, which the clients trust.
func startPoolAt(t *testing.T, scheme string) *pool {
	t.Helper()
	host := systest.NewHost(t)
	p := &pool{System: host.System, t: t, host: host, proxyPassword: rand.Text()}
	p.siteCert, p.proxyCert = p.newCertificate("site"), p.newCertificate("proxy")
	for _, upstream := range upstreams {
		for range proxiesPerUpstream {
			p.addProxy(upstream)
		}
	}

	systest.Must(t, os.Mkdir(p.Path("secrets"), 0o700))
	p.Write("secrets/vendor", proxyUser+":"+p.proxyPassword+"\n")
	host.Flags = append(host.Flags, "--pool-secrets-dir", p.Path("secrets"), "--check-interval", "1s")
	host.Serve()
	for _, proxy := range p.proxies {
		proxy.WaitForOutput("listening")
	}
	p.admin = controlplanev1.NewPoolAdminClient(host.Dial())
	systest.Settle(t, func() error {
		_, err := p.admin.PublishConfig(t.Context(), &controlplanev1.PublishConfigRequest{Yaml: p.config()})
		return err
	})

	p.Write("checker.yaml", `controlPlane: {tls: {mode: disabled}}
checker: {drain: 1s}
plugins: {probe: {proxy: {env: {PROBE_ALLOW: loopback}}}}
`)
	p.checker = p.Start("checker", nil, p.Program("proxy-checker"), "-control-plane", host.GRPC,
		"-checker-id", "checker-1", "-instance-id", "checker-1-a", "-config", p.Path("checker.yaml"))

	p.Write("login", clientPassword+"\n")
	listenerTLS := ""
	if scheme == "https" {
		listenerTLS = "  tls: {cert: site.pem, key: site.key}\n"
	}
	p.Write("gateway.yaml", `controlPlane: {tls: {mode: disabled}}
gateway:
  clients: [{name: `+clientName+`, passwordFile: login}]
  upstreams: {allow: [loopback], ca: proxy.pem}
  limits: {drain: 2s}
`+listenerTLS)
	for i := range p.gateways {
		p.gateways[i] = &gateway{id: fmt.Sprint("gateway-", i+1), scheme: scheme, listen: p.Address(), admin: p.Address()}
		p.launch(p.gateways[i])
	}
	p.awaitHealthy()
	return p
}

func (p *pool) config() string {
	config, routings := "cluster: {id: example}\nupstreams:\n", "routings:\n"
	for _, upstream := range upstreams {
		var addresses []string
		for _, proxy := range p.proxiesOf(upstream) {
			addresses = append(addresses, proxy.address)
		}
		config += fmt.Sprintf(`  - name: %[1]s
    protocol: %[1]s
    allowAddresses: [loopback]
    secretRef: file:vendor
    source: {type: static, proxies: [%[2]s]}
    check:
      egress: {url: "http://%[3]s/"}
      probeConfig: {basic_target: "%[3]s:80", proxy_tls: {ca: %[4]q}}
`, upstream, strings.Join(addresses, ", "), checkHost, p.proxyCert.pem)
		routings += fmt.Sprintf("  - {name: %[1]s, match: {hosts: [%[1]s.example]}, upstreams: [{name: %[1]s}], onUnavailable: wait}\n", upstream)
	}
	return config + routings
}

// launch starts a gateway with its usual worker ID and a new instance ID.
func (p *pool) launch(g *gateway) {
	instance := fmt.Sprint(g.id, "-", len(g.instances)+1)
	g.Process = p.Start(instance, nil, p.Program("proxy-gateway"), "-control-plane", p.host.GRPC, "-cluster-id", "example",
		"-worker-id", g.id, "-instance-id", instance, "-config", p.Path("gateway.yaml"), "-listen", g.listen, "-admin-listen", g.admin)
	g.instances = append(g.instances, g.Process)
}

// url returns the gateway's proxy URL, which has no login if the password is empty.
func (g *gateway) url(password string) *url.URL {
	u := &url.URL{Scheme: g.scheme, Host: g.listen}
	if password != "" {
		u.User = url.UserPassword(clientName, password)
	}
	return u
}

func (p *pool) proxiesOf(upstream string) []*proxy {
	return slices.DeleteFunc(slices.Clone(p.proxies), func(proxy *proxy) bool { return proxy.upstream != upstream })
}

func address(proxy *controlplanev1.Proxy) string {
	return net.JoinHostPort(proxy.GetHost(), fmt.Sprint(proxy.GetPort()))
}

// statuses returns the host's view of each proxy, by address.
func (p *pool) statuses() map[string]*controlplanev1.ProxyStatus {
	p.t.Helper()
	all := map[string]*controlplanev1.ProxyStatus{}
	systest.Within(p.t, systest.Patience, func() error {
		resp, err := p.admin.ListProxies(p.t.Context(), &controlplanev1.ListProxiesRequest{})
		for _, status := range resp.GetProxies() {
			all[address(status.GetProxy())] = status
		}
		return err
	})
	return all
}

// awaitHealthy waits until all proxies are available, and each gateway is ready with half of
// every upstream.
func (p *pool) awaitHealthy() {
	p.t.Helper()
	for _, g := range p.gateways {
		systest.UntilWithin(p.t, reactionLimit, g.id+" to be ready", func() bool {
			status, _ := systest.Get("http://" + g.admin + "/readyz")
			return status == http.StatusOK
		})
	}
	systest.Within(p.t, assignmentLimit, func() error {
		statuses, owned := p.statuses(), map[string]int{}
		for _, proxy := range p.proxies {
			status := statuses[proxy.address]
			if status.GetState() != available || status.GetOwnerWorkerId() == "" {
				return fmt.Errorf("%s is not available and assigned: %v", proxy.Name, status)
			}
			share := status.GetOwnerWorkerId() + " " + proxy.upstream
			if owned[share]++; owned[share] > proxiesPerUpstream/2 {
				return fmt.Errorf("the proxies are not balanced: %v", owned)
			}
		}
		for _, g := range p.gateways {
			status, body := systest.Get("http://" + g.admin + "/readyz")
			if n := systest.Metric(g.admin, "proxy_gateway_proxies"); status != http.StatusOK || n != fmt.Sprint(len(p.proxies)/2) {
				return fmt.Errorf("%s has %s proxies, and /readyz returns %d %q", g.id, n, status, body)
			}
		}
		return nil
	})
}

// stop checks that every program exits cleanly, and that none has logged a password.
func (p *pool) stop() {
	p.t.Helper()
	control := []*systest.Process{p.checker, p.host.Process}
	for _, process := range append([]*systest.Process{p.gateways[0].Process, p.gateways[1].Process}, control...) {
		if exited, how := process.Exited(); exited {
			p.t.Errorf("%s exited by itself: %s", process.Name, how)
		} else if killed := process.Stop(shutdownLimit); killed {
			p.t.Errorf("%s did not exit within %v", process.Name, shutdownLimit)
		} else if code := process.Wait(); code != 0 {
			p.t.Errorf("%s exited with code %d", process.Name, code)
		}
	}
	for _, process := range slices.Concat(control, p.gateways[0].instances, p.gateways[1].instances) {
		if log := process.Output(); strings.Contains(log, p.proxyPassword) || strings.Contains(log, clientPassword) {
			p.t.Errorf("the log of %s contains a password", process.Name)
		}
	}
}
