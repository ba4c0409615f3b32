package cli

import (
	"cmp"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/sdk/dona"
)

func (a *app) xdsCommand() *cobra.Command {
	return group("xds", "Configure stock gRPC clients", a.xdsBootstrapCommand())
}

func (a *app) xdsBootstrapCommand() *cobra.Command {
	var socket, caller, region string
	var plaintext bool
	cmd := &cobra.Command{
		Use:   "bootstrap --socket PATH",
		Short: "Print the xDS bootstrap file for a gRPC client",
		Long: `Print the bootstrap file that lets a gRPC client dial xds:///SERVICE. The client reaches
the hosts through the socket of "dona svid agent", with that agent's identity:

  dona xds bootstrap --socket run/agent.sock > xds.json
  export GRPC_XDS_BOOTSTRAP=$PWD/xds.json

For a host without mTLS, use --plaintext instead. This command does not contact a host.`,
		Args: positional(),
		RunE: func(*cobra.Command, []string) error {
			if plaintext == (socket != "") {
				return usage("specify either --socket with the socket of \"dona svid agent\", or --plaintext for a host without mTLS")
			}
			node := map[string]any{"id": cmp.Or(caller, "dona")}
			if caller != "" {
				if err := limits.Service(caller); err != nil {
					return usage("--caller %v", err)
				}
				node["cluster"] = caller
			}
			if err := limits.OptionalName(region); err != nil {
				return usage("--region %v", err)
			}
			node["locality"] = map[string]string{"region": region}
			uri, err := a.xdsServer(socket)
			if err != nil {
				return err
			}
			return a.object(map[string]any{"node": node, "xds_servers": []any{map[string]any{
				"server_uri": uri, "channel_creds": []any{map[string]string{"type": "insecure"}}, "server_features": []string{"xds_v3"},
			}}})
		},
	}
	cmd.Flags().StringVar(&socket, "socket", "", "socket path of dona svid agent")
	cmd.Flags().BoolVar(&plaintext, "plaintext", false, "connect directly to --host, without TLS")
	cmd.Flags().StringVar(&caller, "caller", "", "calling service, for sharing rules (default: the agent's identity)")
	cmd.Flags().StringVar(&region, "region", "", "caller's region, for sharing rules")
	return cmd
}

// xdsServer returns the gRPC target of the agent or, without a socket, of the host.
func (a *app) xdsServer(socket string) (string, error) {
	if socket != "" {
		path, err := filepath.Abs(strings.TrimPrefix(socket, "unix://"))
		if err != nil {
			return "", usage("--socket %v", err)
		}
		// Clients disagree on whether to decode escapes.
		if path = filepath.ToSlash(path); (&url.URL{Path: path}).EscapedPath() != path {
			return "", usage("--socket path %q contains characters that need escaping in a URI; choose another path", path)
		}
		return "unix://" + path, nil
	}
	target, err := a.hostAddress()
	if err != nil {
		return "", err
	}
	hosts, err := dona.ParseTarget(target)
	if err != nil || len(hosts) != 1 {
		return "", usage("--plaintext requires exactly one address in --host, got %q", target)
	}
	return hosts[0], nil
}
