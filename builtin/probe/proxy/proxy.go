// Package proxy is the built-in probe "proxy". It checks that an upstream proxy accepts its
// credentials (BASIC), finds its egress IP (EGRESS), and checks that it reaches a routing's
// target (TARGET). It connects with sdk/worker/upstream, so that checks use the gateway's
// handshake. Package builtin registers [Probe].
package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/dodona-project/dodona/builtin/internal/reach"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// Name is the plugin's name.
const Name = "proxy"

// DefaultBasicTarget is where a BASIC check asks for a tunnel to. The name exists
// nowhere (RFC 2606): a proxy that says so has taken the credentials before.
const DefaultBasicTarget = unknownHost + ":443"

const unknownHost = "dodona-check.invalid"

// unreachable replaces DefaultBasicTarget for SOCKS4, which has no names. Operating systems
// reject a TCP connection to the broadcast address without sending a packet.
var unreachable = target.Target{Addr: netip.AddrFrom4([4]byte{255, 255, 255, 255}), Port: 443}

// Config is what an upstream's probe configuration may hold.
type Config struct {
	BasicTarget string     `json:"basic_target,omitempty" jsonschema:"maxLength=260,description=host:port that a BASIC check requests a tunnel to; defaults to the nonexistent dodona-check.invalid:443 or to 255.255.255.255:443 for SOCKS4"`
	ProxyTLS    *reach.TLS `json:"proxy_tls,omitempty" jsonschema:"description=TLS settings for HTTPS proxies"`
	TLS         *reach.TLS `json:"tls,omitempty" jsonschema:"description=TLS settings for https:// targets"`
	Allow       []string   `json:"allow,omitempty" jsonschema:"enum=loopback,enum=link-local,enum=metadata,description=address classes to allow that are denied by default; applies to proxies and to targets that are IP addresses or are resolved for SOCKS4"`

	ProxyTimeoutMs uint32 `json:"proxy_timeout_ms,omitempty" jsonschema:"maximum=60000,description=timeout for each of dial and handshake; defaults to a gateway's 5 s and 10 s. Match the limits of your gateways"`
	ExpectBody     string `json:"expect_body,omitempty" jsonschema:"maxLength=1024,description=text that the response to a TARGET check must contain in its first 64 KiB; a target's expectBody sets it"`
}

// Check says what is wrong with a configuration that the schema cannot see.
func (c Config) Check() error {
	if _, err := c.basicTarget(); err != nil {
		return fmt.Errorf("basic_target: %w", err)
	}
	if err := c.ProxyTLS.Check(); err != nil {
		return fmt.Errorf("proxy_tls: %w", err)
	}
	if err := c.TLS.Check(); err != nil {
		return fmt.Errorf("tls: %w", err)
	}
	return reach.CheckAllow(c.Allow)
}

func (c Config) basicTarget() (target.Target, error) {
	if c.BasicTarget == "" {
		return target.Parse(DefaultBasicTarget, 0)
	}
	return target.Parse(c.BasicTarget, 0)
}

// Probe implements the plugin.
type Probe struct {
	Resolver reach.Resolver // of proxies' names; nil = the system's
}

// Configure refuses what the schema cannot see.
func (Probe) Configure(_ context.Context, c Config) error { return c.Check() }

// Check checks by the configuration of the instance that is called.
func (p Probe) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	config, _ := plugin.Config[Config](ctx)
	return p.CheckWith(ctx, config, req), nil
}

// CheckWith makes one check before ctx ends.
func (p Probe) CheckWith(ctx context.Context, c Config, req *pluginv1.CheckRequest) *pluginv1.CheckReply {
	if req.GetProxy() == nil {
		return reach.Unclear(controlplanev1.ErrorClass_ERROR_CLASS_POLICY, "this probe checks upstream proxies: for an endpoint choose http, tcp, grpc or tls")
	}
	via, err := upstream.Of(req.GetProxy(), req.GetCredential())
	if err != nil {
		return reach.Unclear(0, "cannot dial the proxy: %s", err)
	}
	k := &check{Config: c, policy: reach.Allowing(c.Allow), via: via}
	k.dialer = upstream.Dialer{TLS: c.ProxyTLS.Client(via.Address()), Allow: k.policy.Classes(), KeepAlive: -1, Resolver: p.Resolver}
	k.dialer.DialTimeout = time.Duration(c.ProxyTimeoutMs) * time.Millisecond
	k.dialer.HandshakeTimeout = k.dialer.DialTimeout
	if req.GetProxy().GetProtocolHint() {
		return k.detect(ctx, req)
	}
	return k.run(ctx, req)
}

func (k *check) run(ctx context.Context, req *pluginv1.CheckRequest) *pluginv1.CheckReply {
	switch req.GetLevel() {
	case controlplanev1.CheckLevel_CHECK_LEVEL_BASIC:
		return k.basic(ctx)
	case controlplanev1.CheckLevel_CHECK_LEVEL_EGRESS:
		return k.checkURL(ctx, req, k.egress)
	case controlplanev1.CheckLevel_CHECK_LEVEL_TARGET:
		return k.checkURL(ctx, req, k.target)
	}
	return reach.Unclear(0, "unsupported check level %s", req.GetLevel())
}

// check is one check of one proxy.
type check struct {
	Config
	policy  reach.Policy
	via     upstream.Proxy
	dialer  upstream.Dialer
	guessed bool // the protocol, so a failure shows nothing about the site
}

const established = "tunnel established"

// basic shakes hands. Whether the target can be reached is not asked: a proxy that
// tried has taken the credentials.
func (k *check) basic(ctx context.Context) *pluginv1.CheckReply {
	to, err := k.basicTarget()
	if err != nil {
		return reach.Unclear(0, "config: basic_target: %s", err)
	}
	var conn net.Conn
	if k.BasicTarget == "" && k.via.Protocol == socks4 {
		conn, err = k.dialer.Tunnel(ctx, k.via, unreachable)
	} else {
		conn, err = k.tunnel(ctx, to)
	}
	var e *upstream.Error
	switch {
	case err == nil:
		_ = conn.Close()
		if _, early := conn.(*upstream.Early); early && k.BasicTarget == "" {
			return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "it sent data for a host that does not exist, so it is a web server rather than a proxy")
		}
		return reach.Good(0, established)
	case errors.As(err, &e) && e.Target:
		return reach.Good(0, fmt.Sprintf("the proxy accepts requests; %s", e.Err))
	case e != nil && e.Class == controlplanev1.ErrorClass_ERROR_CLASS_RESET && k.BasicTarget == "" && k.via.Absolute():
		// Some proxies close the connection if a CONNECT host is unknown, but report that for a GET.
		_, bad := k.get(ctx, &pluginv1.CheckRequest{Url: "http://" + to.Name + "/"}, new(trace))
		if status := bad.GetStatus(); status == http.StatusNotFound || status >= 500 {
			return reach.Good(0, fmt.Sprintf("the proxy accepts requests; it returned %d for an unknown host", status))
		}
	}
	return failed(ctx, err)
}

// tunnel opens a tunnel through the proxy. Like the gateway, it resolves the name for a
// SOCKS4 proxy, and sends a name without an IPv4 address in case the proxy supports SOCKS4A.
func (k *check) tunnel(ctx context.Context, to target.Target) (net.Conn, error) {
	if k.via.Protocol == socks4 && to.Name != "" {
		resolver := cmp.Or[target.Resolver](k.dialer.Resolver, net.DefaultResolver)
		if addresses, err := resolver.LookupNetIP(ctx, "ip4", to.Name); err == nil && len(addresses) > 0 {
			to = target.Target{Addr: addresses[0].Unmap(), Port: to.Port}
			if err := k.policy.CheckTarget(to); err != nil {
				return nil, err
			}
		}
	}
	return k.dialer.Tunnel(ctx, k.via, to)
}

// failed says what an error comes to on the way through a proxy.
func failed(ctx context.Context, err error) *pluginv1.CheckReply {
	var e *upstream.Error
	if !errors.As(err, &e) {
		return reach.Failed(ctx, err)
	}
	var refused *target.Refusal
	switch {
	case errors.As(err, &refused):
		return reach.Unclear(e.Class, "%s; allow its class in the probe's configuration or its environment (%s)", refused, reach.Variable)
	case errors.Is(ctx.Err(), context.Canceled):
		return reach.Unclear(controlplanev1.ErrorClass_ERROR_CLASS_CANCELED, "the check was canceled")
	case e.Local:
		return reach.Unclear(e.Class, "the probe could not run the check: %s", e)
	case ctx.Err() != nil:
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, "%s", e)
	}
	bad := reach.Bad(e.Class, "%s", e)
	if e.Target {
		bad.SiteFailure = siteUnreachable
	}
	return bad
}
