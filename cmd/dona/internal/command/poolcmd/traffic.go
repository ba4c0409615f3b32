package poolcmd

import (
	"net/netip"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const maxTrafficRows = 1_000

func trafficCommand(a *cliapp.App) *cobra.Command {
	request := &controlplanev1.GetTrafficRequest{}
	var day bool
	cmd := &cobra.Command{
		Use:   "traffic",
		Short: "Show which site refuses which proxies, which vendor fails and who uses the traffic",
		Example: `  dona pool traffic
  dona pool traffic --day --site shop.example --limit 100`,
		Long: `Show the totals of all gateways for the last hour. A request is an HTTP request or a tunnel,
and is counted when it ends. It makes one attempt for each proxy that it tries.

A request that was not served is rejected (the client made a mistake, or left), refused (the
site refused it, or is down) or failed (the pool could not serve it).

A gateway cannot see the responses inside an HTTPS tunnel. It learns of a ban there only if
the client reports it.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if request.Limit == 0 || request.Limit > maxTrafficRows {
				return cliapp.Usagef("--limit must be between 1 and %d, got %d", maxTrafficRows, request.Limit)
			}
			if day {
				request.Window = controlplanev1.GetTrafficRequest_WINDOW_DAY
			}
			request.Site = siteName(request.Site)
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				client := controlplanev1.NewPoolTrafficClient(c.GRPC)
				return cliapp.CallAndPrint(c, "traffic", client.GetTraffic, request, func(reply *controlplanev1.GetTrafficResponse) []string {
					return a.Style().PoolTraffic(request, reply)
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.BoolVar(&day, "day", false, "show the last day instead of the last hour")
	fl.StringVar(&request.Site, "site", "", "show only this site, as a host name or URL")
	fl.Uint32Var(&request.Limit, "limit", 10, "maximum number of rows in each table")
	return cmd
}

// siteName returns the host of a URL or of host:port, and anything else unchanged.
func siteName(arg string) string {
	arg = strings.ToValidUTF8(arg, "\ufffd")
	if _, err := netip.ParseAddr(arg); err == nil {
		return arg
	}
	for _, raw := range []string{arg, "//" + arg} {
		if u, err := url.Parse(raw); err == nil && u.Hostname() != "" {
			return u.Hostname()
		}
	}
	return arg
}
