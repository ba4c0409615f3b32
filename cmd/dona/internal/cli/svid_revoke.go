package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) svidRevokeCommand() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "revoke SPIFFE_ID [--reason TEXT]",
		Short: "Block an identity on every host",
		Long: `Block an identity on every host: calls and renewals fail, open streams close, and bootstrap
tokens for it or created by it become invalid. Give the full SPIFFE ID or its path.
All instances of a service share one identity, so revoking it deregisters all of them.

  dona svid revoke admin/alice --reason 'laptop stolen'`,
		Args: positional("SPIFFE_ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				info, err := call(c, "revocation", c.admin.RevokeIdentity, &donav1.RevokeIdentityRequest{SpiffeId: args[0], Reason: reason})
				if err != nil {
					return err
				}
				return a.answer(info, func() []string {
					lines := []string{"revoked " + render.Clean(info.GetSpiffeId())}
					if info.GetExpiresUnix() == 0 {
						lines = append(lines, `note: no SVID is recorded for this ID; check its spelling against "dona svid list"`)
					}
					if strings.Contains(info.GetSpiffeId(), "/admin/") {
						lines = append(lines, `warning: API tokens and identities that it created stay valid; review "dona token list" and "dona svid list"`)
					}
					return lines
				})
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason for the audit log")
	return cmd
}

func (a *app) svidReinstateCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "reinstate SPIFFE_ID",
		Short: "Let a revoked identity enroll again; its old certificates stay revoked",
		Args:  positional("SPIFFE_ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				info, err := call(c, "reinstatement", c.admin.ReinstateIdentity, &donav1.ReinstateIdentityRequest{SpiffeId: args[0]})
				if err != nil {
					return err
				}
				return a.answer(info, func() []string {
					return []string{"reinstated " + render.Clean(info.GetSpiffeId()) + "; enroll it with a new token"}
				})
			})
		},
	}
}

func (a *app) svidListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List identities that have an unexpired SVID or are revoked",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "identities", c.admin.ListIdentities, &donav1.ListIdentitiesRequest{})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return a.style().Identities(reply) })
			})
		},
	}
}

func (a *app) bootstrapTokenListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List bootstrap tokens that can still be used",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "tokens", c.admin.ListTokens, &donav1.ListTokensRequest{})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return a.style().BootstrapTokens(reply.GetTokens()) })
			})
		},
	}
}
