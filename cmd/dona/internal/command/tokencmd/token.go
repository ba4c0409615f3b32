// Package tokencmd implements dona token and dona whoami, which manage API tokens and show the
// caller's role. Package cli adds them to the command tree.
package tokencmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{tokenCommand(a), whoamiCommand(a)}
}

func accessClient(c *cliapp.Conn) donav1.AccessClient { return donav1.NewAccessClient(c.GRPC) }

func tokenCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("token", "Manage API tokens for CI jobs and monitoring",
		createCommand(a), listCommand(a), revokeCommand(a))
	cmd.Example = "  dona token create ci --role deployer --service checkout"
	return cmd
}

func createCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.CreateApiTokenRequest{}
	var ttl string
	cmd := &cobra.Command{
		Use:   "create NAME --role ROLE",
		Short: "Create an API token and print it once",
		Example: `  export DONA_API_TOKEN=$(dona token create ci --role deployer --service checkout)
  dona --host 127.0.0.1:7602 --ca-file bundle.pem status checkout`,
		Long: `Use the token with the host's HTTPS listener.`,
		Args: cliapp.Args("NAME"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			request.Name = args[0]
			if request.Role == "" {
				return cliapp.Usagef("--role is required: admin, viewer, deployer or evaluator")
			}
			if request.TtlSeconds, err = cliapp.ParseSeconds(ttl); err != nil {
				return cliapp.Usagef("--ttl must be a duration such as 12h or 90d, got %s", limits.Quote(ttl))
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "API token", accessClient(c).CreateApiToken, request, func(reply *donav1.CreateApiTokenReply) []string {
					fmt.Fprintf(a.Stderr, "created API token %s, valid until %s; it is shown only once\n",
						render.Clean(reply.Info.GetId()), time.Unix(reply.Info.GetExpiresUnix(), 0).UTC().Format(time.RFC3339))
					return []string{render.Clean(reply.Token)}
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Role, "role", "", "admin, viewer, deployer or evaluator")
	fl.StringSliceVar(&request.Services, "service", nil, "a deployer's or evaluator's service, or a prefix that ends in *; may be repeated")
	fl.BoolVar(&request.ServerFlags, "server-flags", false, "let an evaluator receive server-only flags; keep the token out of browsers")
	fl.StringVar(&ttl, "ttl", "30d", "lifetime, at most 366d")
	return cmd
}

func listCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the unexpired API tokens",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "API tokens", accessClient(c).ListApiTokens, &donav1.ListApiTokensRequest{}, func(reply *donav1.ListApiTokensReply) []string {
				return cliapp.ListOr(reply.Tokens, a.Style().APITokens, "there are no API tokens")
			})
		}),
	}
}

func revokeCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke an API token on every host",
		Args:  cliapp.Args("ID"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			return cliapp.CallAndPrint(c, "API token", accessClient(c).RevokeApiToken, &donav1.RevokeApiTokenRequest{Id: args[0]}, func(*donav1.RevokeApiTokenReply) []string {
				return []string{"revoked API token " + args[0]}
			})
		}),
	}
}

func whoamiCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "whoami",
		Short:   "Show the role and services of the credential in use",
		Example: "  dona whoami --identity ./operator",
		Args:    cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "whoami", accessClient(c).GetCaller, &donav1.GetCallerRequest{}, a.Style().Caller)
		}),
	}
}
