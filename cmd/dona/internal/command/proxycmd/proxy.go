// Package proxycmd implements dona proxy, which configures and runs package proxy. Package cli
// adds it to the command tree.
package proxycmd

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/autotls"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	"github.com/dodona-project/dodona/cmd/internal/sdnotify"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/svid/svidmetric"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	proxyCaller = "dona-proxy"
	// proxyStartupWait is how long the first connections wait in the listen backlog for
	// the routing configuration.
	proxyStartupWait = 2500 * time.Millisecond // the client uses its disk cache after 2 s
)

// Command returns dona proxy.
func Command(a *cliapp.App) *cobra.Command {
	var f proxyFlags
	cmd := &cobra.Command{
		Use:   "proxy --listen ADDR [--service SERVICE]",
		Short: "Run a reverse proxy for one service or for the ingress rules",
		Example: `  dona proxy --listen 127.0.0.1:8080 --service web --compress
  dona proxy --listen :443 --redirect-listen :80 --domain example.com --acme-dir ./acme
  dona proxy --listen :443 --tls-cert cert.pem --tls-key key.pem --identity ./edge`,
		Long: `The proxy forwards HTTP/1.1, HTTP/2, gRPC and WebSocket traffic. It applies rollouts,
flags and residency rules, and reports each outcome for canary analysis. Without
--service, the ingress rules select the service by host and path.

The proxy keeps serving while no host is reachable. On SIGINT or SIGTERM it finishes
the requests in flight and exits with code 0.

$DONA_PROXY_FLAGS has the flags that apply unless the command line sets them.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := envflags.Apply(cmd.Flags(), a.Getenv(envflags.Proxy)); err != nil {
				return cliapp.Configf("%s: %v", envflags.Proxy, err)
			}
			if err := f.resolve(cmd.Flags(), activated(a)); err != nil {
				return err
			}
			return runProxy(cmd.Context(), a, &f)
		},
	}
	f.add(cmd.Flags())
	f.enroll.AddRecovery(cmd.Flags())
	return cmd
}

func runProxy(ctx context.Context, a *cliapp.App, f *proxyFlags) error {
	var listenerID protocol.ListenerID
	ctx = protocol.WithListenerID(ctx, &listenerID)
	options := []dona.Option{
		dona.WithZone(cmp.Or(f.zone, a.Getenv("DONA_ZONE"))),
		dona.WithStreamGrace(f.streamGrace),
		dona.WithOutlierEjection(dona.OutlierConfig{Disabled: !f.outliers}),
	}
	if f.forwardUnit {
		options = append(options, dona.WithUnitForwarding())
	}
	w, err := workload.Dial(ctx, a, workload.Options{
		Caller: cmp.Or(f.caller, proxyCaller), Region: f.region, Cache: f.cache, Enroll: f.enroll, MTLS: f.upstreamSPIFFE,
	}, options...)
	if err != nil {
		return err
	}
	defer w.Close()
	config := f.config
	config.Log = w.Log
	switch {
	case w.Identity != nil && w.Service == "":
		return cliapp.Configf("%s cannot report call outcomes: dona proxy requires a workload identity; see dona svid token create --service", w.Identity.ID())
	case w.Identity != nil && f.caller != "" && f.caller != w.Service:
		return cliapp.Usagef("--caller must match the identity's service %s, got %s", w.Service, f.caller)
	case f.upstreamSPIFFE && w.Identity == nil:
		return cliapp.Usagef("--upstream-spiffe requires --identity or DONA_IDENTITY")
	}
	if f.accessLog == "-" {
		config.AccessLog = os.Stdout // it has its own queue
	} else if f.accessLog != "" {
		file, err := os.OpenFile(f.accessLog, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
		if err != nil {
			return cliapp.Configf("--access-log: %v", err)
		}
		defer func() { _ = file.Close() }()
		config.AccessLog = file
	}
	if f.automatic {
		if config.ACME, err = autotls.New(ctx, f.acme, w.Log); err != nil {
			return cliapp.Configf("--acme-dir: %v", err)
		}
	}
	var l listeners
	defer l.close()
	if err := l.open(a, f); err != nil {
		return err
	}
	listenerID.Set(l.public.Addr())
	server, err := proxy.New(w.Client, config)
	if err != nil {
		return cliapp.Usagef("%v", err)
	}
	for service, address := range f.join {
		listener, err := listenTCP("--join", address, nil)
		if err != nil {
			return err
		}
		defer func() { _ = listener.Close() }()
		if err := server.Join(service, listener); err != nil {
			return cliapp.Usagef("--join: %v", err)
		}
	}
	if w.Identity != nil {
		server.Register(svidmetric.Expiry(w.Identity))
	}
	proxy.TuneGC(ctx, config.BufferBytes)
	if l.predecessor != nil {
		startup, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		if err := server.ServicesReady(startup); err != nil {
			return cliapp.Failf("FAILED", "no routing configuration; the running proxy keeps the port: %v", err)
		}
	} else {
		startup, cancel := context.WithTimeout(ctx, min(a.Timeout, proxyStartupWait))
		defer cancel()
		if err := server.Ready(startup); err != nil && ctx.Err() == nil {
			w.Log.Warn("no routing configuration yet; responding 503 until a host provides it", "error", err)
		}
	}
	if err := announceProxy(a, &l, config.Secure()); err != nil {
		return err
	}
	sdnotify.Ready()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	if l.takeover != nil {
		go func() {
			if l.handOver(ctx) {
				w.Log.Info("another proxy took over the listeners")
				stop(proxy.ErrReplaced)
			}
		}()
	}
	if err := server.Serve(ctx, l.public, l.admin, l.redirect); err != nil {
		return cliapp.Failf("FAILED", "the proxy stopped: %v", err)
	}
	return nil
}

func announceProxy(a *cliapp.App, l *listeners, secure bool) error {
	scheme := "http://"
	if secure {
		scheme = "https://"
	}
	addresses := map[string]string{"listen": l.public.Addr().String()}
	lines := []string{"listening on " + scheme + l.public.Addr().String()}
	if l.admin != nil {
		addresses["metrics_listen"] = l.admin.Addr().String()
		lines = append(lines, "metrics on http://"+l.admin.Addr().String()+"/metrics")
	}
	if l.redirect != nil {
		addresses["redirect_listen"] = l.redirect.Addr().String()
		lines = append(lines, "redirecting from http://"+l.redirect.Addr().String())
	}
	return a.PrintResult(addresses, lines...)
}
