// Package xdscmd implements dona xds, which prints the bootstrap file for gRPC clients.
// Package cli adds it to the command tree.
package xdscmd

import (
	"cmp"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Command returns dona xds.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("xds", "Configure stock gRPC clients", bootstrapCommand(a))
	cmd.Example = "  dona xds bootstrap --socket run/agent.sock > xds.json"
	return cmd
}

func bootstrapCommand(a *cliapp.App) *cobra.Command {
	var socket, caller, region, zone string
	var plaintext bool
	cmd := &cobra.Command{
		Use:   "bootstrap --socket PATH",
		Short: "Print the xDS bootstrap file for a gRPC client",
		Example: `  dona xds bootstrap --socket run/agent.sock > xds.json
  export GRPC_XDS_BOOTSTRAP=$PWD/xds.json`,
		Long: `The file lets a gRPC client dial xds:///SERVICE. The client reaches the hosts through the
socket of "dona svid agent", with that agent's identity.

For a host without mTLS, use --plaintext instead. This command does not contact a host.`,
		Args: cliapp.Args(),
		RunE: func(*cobra.Command, []string) error {
			if plaintext == (socket != "") {
				return cliapp.Usagef("specify either --socket with the socket of \"dona svid agent\", or --plaintext for a host without mTLS")
			}
			node := map[string]any{"id": cmp.Or(caller, "dona")}
			if caller != "" {
				if err := limits.Service(caller); err != nil {
					return cliapp.Usagef("--caller %v", err)
				}
				node["cluster"] = caller
			}
			if err := limits.OptionalName(region); err != nil {
				return cliapp.Usagef("--region %v", err)
			}
			if err := limits.OptionalName(zone); err != nil {
				return cliapp.Usagef("--zone %v", err)
			}
			locality := map[string]string{"region": region}
			if node["locality"] = locality; zone != "" {
				locality["zone"] = zone
			}
			uri, err := xdsServer(a, socket)
			if err != nil {
				return err
			}
			return a.PrintJSON(map[string]any{"node": node, "xds_servers": []any{map[string]any{
				"server_uri": uri, "channel_creds": []any{map[string]string{"type": "insecure"}}, "server_features": []string{"xds_v3"},
			}}})
		},
	}
	cmd.Flags().StringVar(&socket, "socket", "", "socket path of dona svid agent")
	cmd.Flags().BoolVar(&plaintext, "plaintext", false, "connect directly to --host, without TLS")
	cmd.Flags().StringVar(&caller, "caller", "", "calling service, for sharing rules (default: the agent's identity)")
	cmd.Flags().StringVar(&region, "region", "", "caller's region, for boundaries and sharing rules")
	cmd.Flags().StringVar(&zone, "zone", "", "caller's zone, for strategies such as same-zone")
	return cmd
}

// xdsServer returns the gRPC target of the agent or, without a socket, of the host.
func xdsServer(a *cliapp.App, socket string) (string, error) {
	if socket != "" {
		path, err := filepath.Abs(strings.TrimPrefix(socket, "unix://"))
		if err != nil {
			return "", cliapp.Usagef("--socket %v", err)
		}
		// Clients disagree on whether to decode escapes.
		if path = filepath.ToSlash(path); (&url.URL{Path: path}).EscapedPath() != path {
			return "", cliapp.Usagef("--socket path %q contains characters that need escaping in a URI; choose another path", path)
		}
		return "unix://" + path, nil
	}
	target, err := a.HostAddress()
	if err != nil {
		return "", err
	}
	hosts, err := dona.ParseTarget(target)
	if err != nil || len(hosts) != 1 {
		return "", cliapp.Usagef("--plaintext requires exactly one address in --host, got %q", target)
	}
	return hosts[0], nil
}
