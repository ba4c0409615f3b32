package cli

import (
	"cmp"
	"context"
	"net"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/proxy"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/shared/svidmetric"
)

const (
	proxyCaller = "dona-proxy"
	// proxyStartupWait is how long the first connections wait in the listen backlog for
	// the routing configuration.
	proxyStartupWait = 2 * time.Second
)

func (a *app) proxyCommand() *cobra.Command {
	var f proxyFlags
	cmd := &cobra.Command{
		Use:   "proxy --listen ADDR [--service SERVICE]",
		Short: "Run a reverse proxy for one service or for the ingress rules",
		Long: `Run a reverse proxy for HTTP/1.1, HTTP/2, gRPC and WebSocket traffic. It applies
rollouts, flags and residency rules, and reports each outcome for canary analysis.
Without --service, the ingress rules select the service by host and path.

  dona proxy --listen 127.0.0.1:8080 --service checkout --unit-cookie session
  dona proxy --listen :443 --tls-cert cert.pem --tls-key key.pem --identity ./edge

The proxy keeps serving while no host is reachable. On SIGINT or SIGTERM it finishes
the requests in flight and exits with code 0.`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.resolve(cmd.Flags()); err != nil {
				return err
			}
			return a.runProxy(cmd.Context(), &f)
		},
	}
	f.add(cmd.Flags())
	f.enroll.addRecovery(cmd.Flags())
	return cmd
}

func (a *app) runProxy(ctx context.Context, f *proxyFlags) error {
	w, err := a.dialWorkload(ctx, workloadOptions{caller: cmp.Or(f.caller, proxyCaller), region: f.region, cacheDir: f.cacheDir, enroll: f.enroll},
		dona.WithStreamGrace(f.streamGrace), dona.WithOutlierEjection(dona.OutlierConfig{Disabled: !f.outliers}))
	if err != nil {
		return err
	}
	defer w.close()
	config := f.config
	config.Log = w.log
	switch {
	case w.identity != nil && w.service == "":
		return configuration("%s cannot report call outcomes: dona proxy requires a workload identity; see dona svid token create --service", w.identity.ID())
	case w.identity != nil && f.caller != "" && f.caller != w.service:
		return usage("--caller must match the identity's service %s, got %s", w.service, f.caller)
	case f.upstreamSPIFFE && w.identity == nil:
		return usage("--upstream-spiffe requires --identity or DONA_IDENTITY")
	case f.upstreamSPIFFE:
		config.Ingress.TLS = proxy.UpstreamSPIFFE(w.identity, w.identity.ID().TrustDomain())
	}
	if f.accessLog == "-" {
		config.AccessLog = os.Stdout // it has its own queue
	} else if f.accessLog != "" {
		file, err := os.OpenFile(f.accessLog, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
		if err != nil {
			return configuration("--access-log: %v", err)
		}
		defer func() { _ = file.Close() }()
		config.AccessLog = file
	}
	public, err := listenTCP("--listen", f.listen)
	if err != nil {
		return err
	}
	defer func() { _ = public.Close() }()
	var admin *net.TCPListener
	if f.metricsListen != "" {
		if admin, err = listenTCP("--metrics-listen", f.metricsListen); err != nil {
			return err
		}
		defer func() { _ = admin.Close() }()
	}
	server, err := proxy.New(w.client, config)
	if err != nil {
		return usage("%v", err)
	}
	if w.identity != nil {
		server.Register(svidmetric.Expiry(w.identity))
	}
	if a.getenv("GOGC") == "" && a.getenv("GOMEMLIMIT") == "" {
		proxy.TuneGC(ctx)
	}
	startup, cancel := context.WithTimeout(ctx, min(a.timeout, proxyStartupWait))
	defer cancel()
	if err := server.Ready(startup); err != nil && ctx.Err() == nil {
		w.log.Warn("no routing configuration yet; responding 503 until a host provides it", "error", err)
	}
	if err := a.announceProxy(public, admin, config.Certificate != nil); err != nil {
		return err
	}
	if err := server.Serve(ctx, public, admin); err != nil {
		return failed("FAILED", "the proxy stopped: %v", err)
	}
	return nil
}

func listenTCP(flag, address string) (*net.TCPListener, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, failed("FAILED", "%s: %v", flag, err)
	}
	return l.(*net.TCPListener), nil
}

func (a *app) announceProxy(public, admin *net.TCPListener, secure bool) error {
	scheme := "http://"
	if secure {
		scheme = "https://"
	}
	addresses := map[string]string{"listen": public.Addr().String()}
	lines := []string{"listening on " + scheme + public.Addr().String()}
	if admin != nil {
		addresses["metrics_listen"] = admin.Addr().String()
		lines = append(lines, "metrics on http://"+admin.Addr().String()+"/metrics")
	}
	if a.json {
		return a.object(addresses)
	}
	return a.lines(lines...)
}
