package poolcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/poolserve"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
)

func serveCommand(a *cliapp.App) *cobra.Command {
	var o poolserve.Options
	var printConfig, sessions bool
	cmd := &cobra.Command{
		Use:   "serve LIST",
		Short: "Run a health-checked rotating proxy from a list file or URL",
		Example: `  dona pool serve proxies.txt --check-url https://example.com/
  curl -x 127.0.0.1:3128 https://example.com/`,
		Long: `LIST is a file or an HTTP(S) URL. The list may contain credentials and is reloaded while
the proxy runs.

The command runs dona-host and proxy-gateway, from its own directory or PATH, with mTLS and
a temporary store. Progress goes to stderr. To keep secrets out of the process list, pass
@FILE to --auth, --proxy-auth and --header.`,
		Args: cliapp.Args("LIST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.List = args[0]
			o.ConcurrencySet = cmd.Flags().Changed("concurrency")
			o.NoSessions = !sessions
			setup, err := poolserve.New(o)
			switch {
			case err != nil:
				return cliapp.Usagef("%v", err)
			case printConfig && a.JSON:
				return a.PrintJSON(setup.Production())
			case printConfig:
				return a.PrintLines(strings.Split(setup.Production().Script, "\n")...)
			}
			a.ServiceLogger()
			err = setup.Run(cmd.Context(), poolserve.Output{
				Progress:  func(line string) { fmt.Fprintln(a.Stderr, render.Clean(line)) },
				AccessLog: a.Stdout,
				Ready: func(e poolserve.Endpoints) error {
					return a.PrintResult(e, e.Lines()...)
				},
			})
			if err != nil {
				return cliapp.Failf("SERVE", "%v", err)
			}
			return nil
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&o.Listen, "listen", "127.0.0.1:3128", "address of the HTTP proxy; requires --auth unless it is on loopback")
	fl.StringVar(&o.TLSCert, "tls-cert", "", "PEM certificate chain that makes --listen a TLS listener; reloaded on change")
	fl.StringVar(&o.TLSKey, "tls-key", "", "PEM private key for --tls-cert")
	fl.StringVar(&o.SOCKSListen, "socks-listen", "", "address of an additional SOCKS5 listener")
	fl.StringVar(&o.AdminListen, "admin-listen", "", "address for /healthz, /readyz and /metrics")
	fl.StringVar(&o.Auth, "auth", "", "USER:PASSWORD that clients must send")
	fl.BoolVar(&o.Anonymous, "allow-anonymous", false, "accept clients from other machines without --auth")
	fl.StringArrayVar(&o.Ports, "allow-ports", nil, "target ports and ranges, such as 443,8000-8100 (default all)")
	fl.BoolVar(&sessions, "sessions", true, "keep each username of the form USER-session-ID on one proxy; browsers also need --auth")
	fl.StringVar(&o.AccessLog, "access-log", "", "access log file, or - for stdout")
	fl.StringArrayVar(&o.BanStatuses, "ban-status", nil, "statuses of plain HTTP responses that suspend a proxy, such as 302,503; 403 and 429 need no entry")
	fl.StringVar(&o.PerSite, "per-site", "", "rate limit for each site and proxy, such as 5/20s; an HTTPS tunnel counts once (default: no limit)")
	fl.StringVar(&o.BanScope, "ban-scope", "site", "what a ban applies to: site (the target's host name) or routing (every site)")
	fl.DurationVar(&o.BanDuration, "ban-duration", 0, "how long a banned proxy is suspended (default: the ejection backoff)")
	fl.Uint32Var(&o.Capacity, "capacity", 64, "concurrent requests per proxy; further requests wait up to 5s")
	fl.DurationVar(&o.Interval, "interval", 0, "list reload interval (default 10s for a file, 5m for a URL)")
	fl.DurationVar(&o.CheckInterval, "check-interval", 0, "health check interval (default 30s)")
	fl.IntVar(&o.Retries, "retries", poolserve.DefaultRetries, "other proxies to try after a failed attempt, 0 to 10")
	fl.StringVar(&o.Strategy, "strategy", "", "load-balancing strategy, such as random, least-connections or peak-ewma (default round-robin)")
	fl.StringVar(&o.StrategyConfig, "strategy-config", "", "strategy settings as YAML or JSON, such as '{source: target_host}'")
	fl.DurationVar(&o.RotateEvery, "rotate-every", 0, "keep each client or session on one proxy for this long (default: rotate with each request)")
	fl.BoolVar(&o.NoReuse, "no-reuse", false, "open a new connection to the proxy for each request, for endpoints that rotate their exit per connection")
	fl.BoolVar(&printConfig, "print-config", false, "print the equivalent production configuration as a shell script and exit")
	listFlags(cmd, &o)
	return cmd
}

// listFlags defines the flags that dona pool serve and dona pool check share.
func listFlags(cmd *cobra.Command, o *poolserve.Options) {
	fl := cmd.Flags()
	fl.BoolVar(&o.AllowPrivate, "allow-private", false, "allow loopback proxies, and loopback and private targets")
	fl.DurationVar(&o.ProxyTimeout, "proxy-timeout", 0, "timeout for each of dial, handshake and response headers, also in checks (default: the gateway's 5s, 10s and 30s)")
	fl.StringVar(&o.Protocol, "protocol", "http", "protocol to try first for proxies listed without a scheme: http, https, socks5, socks4 or socks4a")
	fl.StringVar(&o.ProxyAuth, "proxy-auth", "", "USER:PASSWORD for proxies listed without credentials")
	fl.StringVar(&o.Template, "template", "", "field order of an ambiguous list, such as user:pass:host:port")
	fl.StringArrayVar(&o.Headers, "header", nil, "'NAME: VALUE' to send with requests for the list; may be repeated")
	fl.StringVar(&o.Source, "source", "", "other source settings as YAML, such as '{items: data.list, mode: accumulate}'")
	fl.StringVar(&o.CheckTarget, "check-target", "", "HOST:PORT for handshake checks, if your proxies deny unknown targets")
	fl.StringVar(&o.CheckURL, "check-url", "", "URL that a proxy must fetch successfully before it is used")
	fl.StringVar(&o.CheckBody, "check-body", "", "text that the response from --check-url must contain")
	fl.StringVar(&o.CheckUserAgent, "check-user-agent", "", "User-Agent for --check-url (default dodona-probe)")
	fl.IntVar(&o.Concurrency, "concurrency", 512, "concurrent checks, 1 to 512; unless it is set, each proxy address starts with 16")
	fl.StringVar(&o.ProxyCA, "proxy-ca", "", "PEM file with the CA of HTTPS proxies (default: the system's)")
}
