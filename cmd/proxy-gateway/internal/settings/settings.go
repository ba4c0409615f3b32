// Package settings reads and validates the flags, environment variables and configuration file
// of proxy-gateway, which calls it before starting anything. It reports all errors together.
package settings

import (
	"cmp"
	"errors"
	"io"
	"net"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/clients"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// Settings are checked settings.
type Settings struct {
	ControlPlane string // host:port, or several separated by commas
	ClusterID    string
	WorkerID     string
	InstanceID   string
	Zone         string

	Listen      string
	AdminListen string // empty = nowhere
	Clients     []clients.Client
	Limits      forward.Limits
	DrainLimit  time.Duration
	LogLevel    string
	Forwarding

	AllowUpstream []target.Class // of addresses that proxies have only where it is allowed
	UpstreamCA    string         // file of what HTTPS proxies are verified with; empty = the system's

	TLS *startup.ControlPlane // nil = plaintext, to a control plane on loopback
}

// Defaults that are not those of package forward.
const (
	DefaultListen = "127.0.0.1:3128"
	defaultDrain  = 30 * time.Second
)

type given struct {
	Settings
	file     string
	sessions string
	dev      string
}

func (g *given) command() startup.Command {
	return startup.Command{
		Name:     "proxy-gateway",
		About:    "forwards client requests through the upstream proxies that a control plane assigns to it.",
		Identity: "worker and instance IDs",
		Options: []startup.Option{
			{Flag: "control-plane", Variable: "PROXY_POOL_CONTROL_PLANE_ADDRESS", Help: "comma-separated control plane addresses (host:port)", Value: &g.ControlPlane},
			{Flag: "cluster-id", Variable: "PROXY_POOL_CLUSTER_ID", Help: "cluster ID; must match cluster.id in the pool configuration (default \"default\")", Value: &g.ClusterID},
			{Flag: "worker-id", Variable: "PROXY_POOL_WORKER_ID", Help: "worker ID; must be unique among running gateways (default: from the certificate or listen address)", Value: &g.WorkerID},
			{Flag: "instance-id", Variable: "PROXY_POOL_INSTANCE_ID", Help: "ID of this process (default random)", Value: &g.InstanceID},
			{Flag: "zone", Variable: "PROXY_POOL_ZONE", Help: "availability zone of this process", Value: &g.Zone},
			{Flag: "config", Variable: "PROXY_POOL_CONFIG", Help: "YAML configuration file", Value: &g.file},
			{Flag: "listen", Variable: "PROXY_POOL_LISTEN", Help: "listen address for clients (default " + DefaultListen + ")", Value: &g.Listen},
			{Flag: "tls-cert", Variable: "PROXY_POOL_LISTEN_CERT", Help: "PEM certificate chain that makes -listen a TLS listener; reloaded on change", Value: &g.TLSCert},
			{Flag: "tls-key", Variable: "PROXY_POOL_LISTEN_KEY", Help: "PEM private key for -tls-cert", Value: &g.TLSKey},
			{Flag: "socks-listen", Variable: "PROXY_POOL_SOCKS_LISTEN", Help: "listen address for SOCKS5 clients (default off)", Value: &g.SOCKSListen},
			{Flag: "sessions", Variable: "PROXY_POOL_SESSIONS", Help: "keep one proxy for each username of the form NAME-session-ID (default true)", Value: &g.sessions, Switch: true},
			{Flag: "ban-scope", Variable: "PROXY_POOL_BAN_SCOPE", Help: "what a ban applies to: site (the target's host name) or routing (default site)", Value: &g.BanScope},
			{Flag: "access-log", Variable: "PROXY_POOL_ACCESS_LOG", Help: "file for a JSON line per request, or - for standard output (default off)", Value: &g.AccessLog},
			{Flag: "admin-listen", Variable: "PROXY_POOL_ADMIN_LISTEN", Help: "listen address for /healthz, /readyz and /metrics (default off)", Value: &g.AdminListen},
			{Flag: "dev", Variable: "PROXY_POOL_DEV", Help: "use a local dona-host --dev in plaintext, and allow proxies on loopback", Value: &g.dev, Switch: true},
			{Flag: "log-level", Variable: "PROXY_POOL_LOG_LEVEL", Help: "debug, info, warn or error (default info)", Value: &g.LogLevel},
		},
	}
}

// Command is the command line of this program, as startup.Command.Refuse needs it.
func Command() startup.Command { return new(given).command() }

// Read reads settings. A flag wins over its variable, and that over the file. Errors are
// those of startup.Command.Parse, or say what is wrong with the file or the settings
// together.
func Read(args, environ []string, stdout io.Writer) (*Settings, error) {
	var g given
	auto, err := g.command().Parse(args, environ, stdout)
	if err != nil {
		return nil, err
	}
	if err := g.complete(auto); err != nil {
		return nil, err
	}
	return &g.Settings, nil
}

// complete reads the file, derives what is to be derived, and checks it all.
func (g *given) complete(auto bool) error {
	dev, err := g.devMode()
	if err != nil {
		return err
	}
	if err := g.command().Options[0].Given(); err != nil {
		return err
	}
	f, err := readFile(g.file, dev)
	if err != nil {
		return err
	}
	g.Listen = cmp.Or(g.Listen, f.listen, DefaultListen)
	g.Clients, g.Limits, g.AllowUpstream, g.UpstreamCA, g.DrainLimit = f.clients, f.limits, f.allow, f.roots, f.drain
	if !f.control.Plain {
		g.TLS = &f.control
	}
	if auto {
		if err := f.control.Identify(&g.WorkerID, &g.InstanceID); err != nil {
			return err
		}
	}
	if err := g.defaultIDs(&f.control); err != nil {
		return err
	}
	if err := g.names(); err != nil {
		return err
	}
	return errors.Join(g.check(f), g.mergeForwarding(f))
}

// names looks at who this gateway says it is.
func (g *given) names() error {
	zone := error(nil)
	if g.Zone != "" {
		zone = limits.Name(g.Zone)
	}
	for _, n := range []struct {
		flag string
		err  error
	}{{"cluster-id", limits.Name(g.ClusterID)}, {"worker-id", limits.Name(g.WorkerID)}, {"instance-id", limits.ID(g.InstanceID)}, {"zone", zone}} {
		if n.err != nil {
			return startup.Usagef("-%s %w", n.flag, n.err)
		}
	}
	return nil
}

// check looks at settings that do not go together.
func (g *given) check(f *file) error {
	_, address := f.control.Addresses(g.ControlPlane)
	var open error
	if host, _, err := net.SplitHostPort(g.Listen); err == nil && !startup.Loopback(host) && len(g.Clients) == 0 && !f.anybody {
		open = unauthenticated("listen", g.Listen)
	}
	var same error
	if _, port, _ := net.SplitHostPort(g.Listen); g.Listen == g.AdminListen && port != "0" {
		same = startup.Usagef("-admin-listen and -listen must differ, both are %s", g.Listen)
	}
	return errors.Join(address, startup.Listen("listen", g.Listen), startup.Listen("admin-listen", g.AdminListen), same, open, startup.LogLevel(&g.LogLevel))
}
