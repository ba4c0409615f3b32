//go:build linux

// Package pooltraffic tests the hosts' traffic totals and bans: two hosts with mTLS on Redis,
// two gateways, and tinyproxy and microsocks as the proxies.
package pooltraffic

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	// Two sites, which are one server.
	strictSite = "127.0.0.1"
	openSite   = "localhost"

	proxiesPerUpstream = 4
	password           = "open-sesame"
	clientAgent        = "pooltraffic"         // distinguishes clients from health checks
	longLogin          = "carol-in-accounting" // does not occur in a store by chance

	hostSettings = "plugins: {probe: {proxy: {env: {PROBE_ALLOW: loopback}}}}\n"
)

const poolConfig = `
cluster: {id: east}
upstreams:
  - {name: tiny, protocol: http, allowAddresses: [loopback], source: {type: static, proxies: [%s]}, check: %[3]s}
  - {name: micro, protocol: socks5, allowAddresses: [loopback], source: {type: static, proxies: [%[2]s]}, check: %[3]s}
routings:
  - name: all
    upstreams: [{name: tiny}, {name: micro}]
    onUnavailable: wait
    targetPolicy: {allowPrivate: true, allowPorts: ["1024-65535"]}
    ban: {statuses: [403], duration: 10m}
`

const gatewayConfig = `
controlPlane:
  gatewayTLS: {cert: %[1]s/cert.pem, key: %[1]s/key.pem, ca: %[1]s/bundle.pem}
gateway:
  upstreams: {allow: [loopback]}
  clients: [{name: ann, passwordFile: login}, {name: bob, passwordFile: login}, {name: ` + longLogin + `, passwordFile: login}]
`

type pool struct {
	*systest.Cluster
	t               *testing.T
	link            *systest.Link // of the gateways
	gateways        [2]*gateway
	exits           map[string]string // the IP address that the site sees, by proxy address
	port, tlsPort   string
	siteTransport   *http.Transport // trusts the site
	refusedByStrict sync.Map        // exits
	strictDropsTLS  atomic.Bool     // closes the TLS connections of refused exits, at both sites
	served          sync.Map        // exits through which a client got status 200
	socksUsesTLS    bool            // SOCKS5 clients request the HTTPS port
	perGateway      int             // proxies
}

type gateway struct {
	*systest.Process
	listen, socks, admin, accessLog string
}

func startPool(t *testing.T) *pool { return startPoolOf(t, proxiesPerUpstream) }

// startPoolOf starts two upstreams of an even size, so each gateway gets that many proxies.
func startPoolOf(t *testing.T, size int) *pool {
	return startPoolOn(t, size, func(s *systest.System) *systest.Cluster { return s.StartCluster(hostSettings, "first", "second") })
}

func startPoolOn(t *testing.T, size int, startHosts func(*systest.System) *systest.Cluster) *pool {
	systest.Long(t)
	tinyproxy, microsocks := systest.Tool(t, "tinyproxy"), systest.Tool(t, "microsocks")
	s := systest.New(t, systest.Programs(t))
	p := &pool{t: t, perGateway: size, exits: map[string]string{}}
	p.Cluster = startHosts(s)
	p.link = p.Link()

	secure := httptest.NewUnstartedServer(http.HandlerFunc(p.serveSite))
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.TLS = &tls.Config{GetConfigForClient: p.dropRefused}
	secure.StartTLS()
	t.Cleanup(secure.Close)
	p.port, p.tlsPort = portOf(systest.Serve(t, p.serveSite)), portOf(secure.Listener.Addr().String())
	p.siteTransport = secure.Client().Transport.(*http.Transport)
	p.siteTransport.TLSClientConfig.ServerName = strictSite

	var lists [2][]string
	for i := range 2 * size {
		address, exit := s.Address(), fmt.Sprint("127.0.1.", i+1)
		if i%2 == 0 {
			config := s.Write(exit+".conf", fmt.Sprintf("Listen 127.0.0.1\nPort %s\nBind %s\nLogLevel Error\n", portOf(address), exit))
			s.Start(exit, nil, tinyproxy, "-d", "-c", config)
		} else {
			s.Start(exit, nil, microsocks, "-i", "127.0.0.1", "-p", portOf(address), "-b", exit)
		}
		p.exits[address], lists[i%2] = exit, append(lists[i%2], address)
	}
	check := fmt.Sprintf("{probeConfig: {basic_target: '127.0.0.1:%s'}}", p.port)
	config := fmt.Sprintf(poolConfig, strings.Join(lists[0], ", "), strings.Join(lists[1], ", "), check)
	// The hosts do not even out a small imbalance, so no proxy may be assigned until both gateways can take it.
	p.MustDona("pool config publish", s.Write("disabled.yaml", strings.ReplaceAll(config, "protocol:", "enabled: false, protocol:")))

	s.Write("login", password+"\n")
	for i := range p.gateways {
		id := fmt.Sprint("gw-", i+1)
		g := &gateway{listen: s.Address(), socks: s.Address(), admin: s.Address(), accessLog: s.Path(id + ".access")}
		config := s.Write(id+".yaml", fmt.Sprintf(gatewayConfig, p.Enroll(id, "prod/worker/"+id)))
		g.Process = s.Start(id, nil, s.Program("proxy-gateway"), "-config", config, "-control-plane", p.link.Hosts(), "-cluster-id", "east",
			"-listen", g.listen, "-socks-listen", g.socks, "-admin-listen", g.admin, "-access-log", g.accessLog)
		p.gateways[i] = g
	}
	systest.Until(t, "both gateways to run", func() bool { return strings.Count(string(p.MustDona("pool members")), " running ") == len(p.gateways) })
	p.MustDona("pool config publish", s.Write("pool.yaml", config))
	systest.Eventually(t, func() error {
		for _, g := range p.gateways {
			if n := systest.Metric(g.admin, "proxy_gateway_proxies"); n != fmt.Sprint(size) {
				return fmt.Errorf("%s has %s proxies:\n%s", g.Name, n, p.MustDona("pool proxies"))
			}
		}
		return nil
	})
	return p
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

func (p *pool) serveSite(w http.ResponseWriter, r *http.Request) {
	exit, _, _ := net.SplitHostPort(r.RemoteAddr)
	if _, refused := p.refusedByStrict.Load(exit); refused && strings.HasPrefix(r.Host, strictSite) {
		w.WriteHeader(http.StatusForbidden)
	} else if r.UserAgent() == clientAgent {
		p.served.Store(exit, true)
	}
	_, _ = io.Copy(io.Discard, r.Body)
	_, _ = io.WriteString(w, strings.Repeat(".", 3000))
}

func (p *pool) dropRefused(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	exit, _, _ := net.SplitHostPort(hello.Conn.RemoteAddr().String())
	if _, refused := p.refusedByStrict.Load(exit); refused && p.strictDropsTLS.Load() {
		_ = hello.Conn.Close()
	}
	return nil, nil
}

// The ways in which a client can use a gateway.
var protocols = []string{"http", "connect", "socks5"}

// request sends one request on a new connection. It returns the status, or 0, and the proxy's ID, if it is given.
func (p *pool) request(g *gateway, protocol, login, site string) (status int, proxyID string) {
	through := &url.URL{Scheme: "http", Host: g.listen, User: url.UserPassword(login, password)}
	target := "http://" + net.JoinHostPort(site, p.port)
	if protocol == "connect" || protocol == "socks5" && p.socksUsesTLS {
		target = "https://" + net.JoinHostPort(site, p.tlsPort)
	}
	if protocol == "socks5" {
		through.Scheme, through.Host = "socks5", g.socks
	}
	return p.send(through, http.MethodGet, target)
}

func (p *pool) send(through *url.URL, method, target string) (status int, proxyID string) {
	transport := p.siteTransport.Clone()
	transport.Proxy, transport.DisableKeepAlives = http.ProxyURL(through), true
	transport.OnProxyConnectResponse = func(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
		proxyID = resp.Header.Get("Dodona-Proxy-Id")
		return nil
	}
	req, err := http.NewRequestWithContext(p.t.Context(), method, target, nil)
	if err != nil {
		p.t.Error(err)
		return 0, ""
	}
	req.Header.Set("User-Agent", clientAgent)
	resp, err := (&http.Client{Transport: transport, Timeout: systest.Patience}).Do(req)
	if err != nil {
		return 0, proxyID
	}
	defer func() { _ = resp.Body.Close() }()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, proxyID
}

// provokeBans sends the strict site one request through each gateway. The first gateway sees a
// refusal in the plain response, and bob reports one to the second, which sees only a tunnel.
func (p *pool) provokeBans() {
	p.request(p.gateways[0], "http", "ann", strictSite)
	if status, id := p.request(p.gateways[1], "connect", "bob", strictSite); status == http.StatusForbidden {
		through := &url.URL{Scheme: "http", Host: p.gateways[1].listen, User: url.UserPassword("bob", password)}
		p.send(through, http.MethodPost, fmt.Sprintf("http://dodona.invalid/ban?url=https://%s:%s&proxy=%s", strictSite, p.tlsPort, id))
	}
}

func query[M proto.Message](p *pool, reply M, command string) M {
	p.t.Helper()
	systest.Must(p.t, protojson.Unmarshal(p.MustDona("--json "+command), reply))
	return reply
}

// proxies returns the proxies, ordered by owner and upstream.
func (p *pool) proxies() []*controlplanev1.ProxyStatus {
	all := query(p, &controlplanev1.ListProxiesResponse{}, "pool proxies").GetProxies()
	slices.SortStableFunc(all, func(a, b *controlplanev1.ProxyStatus) int { return strings.Compare(a.OwnerWorkerId, b.OwnerWorkerId) })
	return all
}

func addressOf(p *controlplanev1.Proxy) string { return net.JoinHostPort(p.Host, fmt.Sprint(p.Port)) }
