package settings

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/doctable"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

func TestReferenceTables(t *testing.T) {
	name := filepath.Join(t.TempDir(), "file.yaml")
	accepted := doctable.KeysOf(func(text string) error {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := readFile(name, false)
		return err
	})
	f, err := readFile("", true)
	if err != nil {
		t.Fatal(err)
	}
	limits, ejection := f.limits, f.Ejection
	limits.SetDefaults()
	ejection.SetDefaults()
	keys := []doctable.Key{
		{Path: "controlPlane.tls.mode", Default: "`mtls`", Help: "`disabled` requires a host on loopback"},
		{Path: "controlPlane.gatewayTLS.cert", Default: "", Help: "The SVID. Its files are read again for each connection. Without them, the identity comes from `SPIFFE_ENDPOINT_SOCKET`"},
		{Path: "controlPlane.gatewayTLS.key", Default: "", Help: "Its private key, with mode 0600"},
		{Path: "controlPlane.gatewayTLS.ca", Default: "", Help: "The trust bundle"},
		{Path: "controlPlane.gatewayTLS.tokenFile", Default: "", Help: "A bootstrap token, to recover from expiry"},
		{Path: "gateway.listen", Default: doctable.Code(DefaultListen), Help: "Same as `-listen`"},
		{Path: "gateway.socksListen", Default: "off", Help: "Same as `-socks-listen`"},
		{Path: "gateway.sessions", Default: f.Sessions, Help: "Same as `-sessions`"},
		{Path: "gateway.banScope", Default: doctable.Code(forward.ScopeSite), Help: "Same as `-ban-scope`"},
		{Path: "gateway.accessLog", Default: "off", Help: "Same as `-access-log`"},
		{Path: "gateway.tls.cert", Default: "plaintext", Help: "Same as `-tls-cert`"},
		{Path: "gateway.tls.key", Default: "", Help: "Same as `-tls-key`"},
		{Path: "gateway.retries", Default: limits.Retries, Help: "Other proxies to try, 0 to 10"},
		{Path: "gateway.clients[].name", Default: "no authentication", Help: "A username"},
		{Path: "gateway.clients[].passwordFile", Default: "", Help: "The file with its password; reloaded every 10 s"},
		{Path: "gateway.anybody", Default: f.anybody, Help: "Allow a non-loopback listener without `clients`"},
		{Path: "gateway.upstreams.ca", Default: "system roots", Help: "CA for HTTPS proxies"},
		{Path: "gateway.upstreams.allow", Default: "", Help: "Extra proxy address classes: `loopback`, `link-local`, `metadata`, `multicast`, `reserved`"},
		{Path: "gateway.limits.headers", Default: limits.Headers, Help: "A client's request headers, TLS handshake or SOCKS5 handshake"},
		{Path: "gateway.limits.dial", Default: upstream.DefaultDialTimeout, Help: "Connecting to a proxy"},
		{Path: "gateway.limits.handshake", Default: upstream.DefaultHandshakeTimeout, Help: "Proxy TLS, login and CONNECT"},
		{Path: "gateway.limits.response", Default: "`headers`", Help: "Response headers, per attempt"},
		{Path: "gateway.limits.idle", Default: limits.Idle, Help: "Idle body, tunnel or client; there is no TCP keepalive"},
		{Path: "gateway.limits.tunnel", Default: "none", Help: "Tunnel lifetime"},
		{Path: "gateway.limits.halfClose", Default: limits.HalfClose, Help: "Idle half-closed tunnel"},
		{Path: "gateway.limits.resolve", Default: limits.Resolve, Help: "DNS lookup"},
		{Path: "gateway.limits.continue", Default: limits.Continue, Help: "Wait for the upstream's `100 Continue`"},
		{Path: "gateway.limits.drain", Default: f.drain, Help: "Graceful shutdown"},
		{Path: "gateway.limits.idleUpstream", Default: limits.IdleUpstream, Help: "Idle pooled connection"},
		{Path: "gateway.limits.idlePerProxy", Default: limits.IdlePerProxy, Help: "Pooled connections per proxy"},
		{Path: "gateway.limits.connections", Default: limits.Connections, Help: "Client connections"},
		{Path: "gateway.limits.waiting", Default: limits.Waiting, Help: "Queued requests per routing, and requests that wait for a pause"},
		{Path: "gateway.ejection.failures", Default: "`3`", Help: "Consecutive failures, while other proxies succeed. Tunnels and plain requests count separately. Unless you set it, one failure ejects a proxy that has never worked, while many fail"},
		{Path: "gateway.ejection.duration", Default: ejection.Duration, Help: "First ejection; doubles each time"},
		{Path: "gateway.ejection.maxDuration", Default: ejection.MaxDuration, Help: "Longest ejection; this long without a failure resets the backoff"},
		{Path: "gateway.ejection.maxPercent", Default: ejection.MaxPercent, Help: "Share of a routing's proxies that it can eject, never the last; 0 disables ejection"},
	}
	doctable.Check(t, doctable.Configuration, "### The gateway's file", doctable.OfKeys(t, accepted, "", keys))
}
