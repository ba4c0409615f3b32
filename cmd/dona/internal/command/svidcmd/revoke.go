package svidcmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func revokeCommand(a *cliapp.App) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:     "revoke SPIFFE_ID [--reason TEXT]",
		Short:   "Block an identity on every host",
		Example: "  dona svid revoke admin/alice --reason 'laptop stolen'",
		Long: `The identity's calls and renewals fail, open streams close, and bootstrap tokens for it or
created by it become invalid, as do the admin API tokens that it created. Its other API
tokens stay valid, and are listed. Give the full SPIFFE ID or its path. All instances of a
service share one identity, so revoking it deregisters all of them.`,
		Args: cliapp.Args("SPIFFE_ID"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			return revoke(a, c, &donav1.RevokeIdentityRequest{SpiffeId: args[0], Reason: reason})
		}),
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason for the audit log")
	return cmd
}

func revoke(a *cliapp.App, c *cliapp.Conn, request *donav1.RevokeIdentityRequest) error {
	info, err := cliapp.Call(c, "revocation", c.Admin.RevokeIdentity, request)
	if err != nil {
		return err
	}
	return a.Print(info, func() []string {
		lines := []string{"revoked " + render.Clean(info.GetSpiffeId())}
		if info.GetExpiresUnix() == 0 {
			lines = append(lines, `note: no SVID is recorded for this ID; check its spelling against "dona svid list"`)
		}
		isAdmin := strings.Contains(info.GetSpiffeId(), "/admin/")
		if isAdmin {
			lines = append(lines, `its admin API tokens are revoked; identities that it enrolled stay valid, so review "dona svid list"`)
		}
		remaining, err := apiTokensOf(c, info.GetSpiffeId())
		switch {
		case err != nil && isAdmin:
			lines = append(lines, `warning: cannot list its other API tokens, which stay valid; review "dona token list"`)
		case len(remaining) > 0:
			lines = append(lines, `warning: these API tokens that it created stay valid; to end one, run "dona token revoke ID"`)
			lines = append(lines, a.Style().APITokens(remaining)...)
		}
		return lines
	})
}

// apiTokensOf returns the valid API tokens that an identity has created.
func apiTokensOf(c *cliapp.Conn, creator string) ([]*donav1.ApiToken, error) {
	reply, err := cliapp.Call(c, "API tokens", donav1.NewAccessClient(c.GRPC).ListApiTokens, &donav1.ListApiTokensRequest{})
	return slices.DeleteFunc(reply.GetTokens(), func(t *donav1.ApiToken) bool { return t.GetCreatedBy() != creator }), err
}

func reinstateCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "reinstate SPIFFE_ID",
		Short: "Let a revoked identity enroll again; its old certificates stay revoked",
		Args:  cliapp.Args("SPIFFE_ID"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			request := &donav1.ReinstateIdentityRequest{SpiffeId: args[0]}
			return cliapp.CallAndPrint(c, "reinstatement", c.Admin.ReinstateIdentity, request, func(info *donav1.IdentityInfo) []string {
				return []string{"reinstated " + render.Clean(info.GetSpiffeId()) + "; enroll it with a new token"}
			})
		}),
	}
}

func listCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List identities that have an unexpired SVID or are revoked",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "identities", c.Admin.ListIdentities, &donav1.ListIdentitiesRequest{}, a.Style().Identities)
		}),
	}
}

func tokenListCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List bootstrap tokens that can still be used",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "tokens", c.Admin.ListTokens, &donav1.ListTokensRequest{}, func(reply *donav1.ListTokensReply) []string {
				return a.Style().BootstrapTokens(reply.GetTokens())
			})
		}),
	}
}
