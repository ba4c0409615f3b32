package cli

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (c *connection) access() donav1.AccessClient { return donav1.NewAccessClient(c.conn) }

func (a *app) apiTokenCommand() *cobra.Command {
	return group("token", "Manage API tokens for CI jobs and monitoring",
		a.apiTokenCreateCommand(), a.apiTokenListCommand(), a.apiTokenRevokeCommand())
}

func (a *app) apiTokenCreateCommand() *cobra.Command {
	request := &donav1.CreateApiTokenRequest{}
	var ttl string
	cmd := &cobra.Command{
		Use:   "create NAME --role ROLE",
		Short: "Create an API token and print it once",
		Long: `Create an API token and print it once. Use it with the host's HTTPS listener:

  export DONA_API_TOKEN=$(dona token create ci --role deployer --service checkout)
  dona --host 127.0.0.1:7602 --ca-file bundle.pem status checkout`,
		Args: positional("NAME"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			request.Name = args[0]
			if request.Role == "" {
				return usage("--role is required: admin, viewer, deployer or evaluator")
			}
			if request.TtlSeconds, err = parseSeconds(ttl); err != nil {
				return usage("--ttl must be a duration such as 12h or 90d, got %s", limits.Quote(ttl))
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "API token", c.access().CreateApiToken, request)
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string {
					fmt.Fprintf(a.errOut, "created API token %s, valid until %s; it is shown only once\n",
						render.Clean(reply.Info.GetId()), time.Unix(reply.Info.GetExpiresUnix(), 0).UTC().Format(time.RFC3339))
					return []string{render.Clean(reply.Token)}
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Role, "role", "", "admin, viewer, deployer or evaluator")
	fl.StringSliceVar(&request.Services, "service", nil, "a deployer's or evaluator's service, or a prefix that ends in *; may be repeated")
	fl.StringVar(&ttl, "ttl", "30d", "lifetime, at most 366d")
	return cmd
}

func (a *app) apiTokenListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the unexpired API tokens",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "API tokens", c.access().ListApiTokens, &donav1.ListApiTokensRequest{})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string {
					if len(reply.Tokens) == 0 {
						return []string{"there are no API tokens"}
					}
					return a.style().APITokens(reply.Tokens)
				})
			})
		},
	}
}

func (a *app) apiTokenRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke an API token on every host",
		Args:  positional("ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "API token", c.access().RevokeApiToken, &donav1.RevokeApiTokenRequest{Id: args[0]})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return []string{"revoked API token " + args[0]} })
			})
		},
	}
}

func (a *app) whoamiCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "whoami",
		Short: "Show the role and services of the credential in use",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "whoami", c.access().GetCaller, &donav1.GetCallerRequest{})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return a.style().Caller(reply) })
			})
		},
	}
}
