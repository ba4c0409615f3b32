package rolloutcmd

import (
	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func reportCommand(a *cliapp.App) *cobra.Command {
	var id, variant string
	var markdown bool
	cmd := &cobra.Command{
		Use:     "report SERVICE",
		Short:   "Show a rollout's verdict, and the canary and stable side by side",
		Example: `  dona rollout report web --variant v2 --markdown >>"$GITHUB_STEP_SUMMARY"`,
		Long: `Show the verdict of the service's latest rollout, its reason, the evidence of its
failed checks, and what callers saw of stable and of the canary.
The exit code does not depend on the verdict.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch err := checkNames(cmd, "id", "variant"); {
			case err != nil:
				return err
			case id != "" && variant != "":
				return cliapp.Usagef("--id cannot be combined with --variant")
			case markdown && a.JSON:
				return cliapp.Usagef("--markdown cannot be combined with --json")
			}
			format := a.Style().RolloutReport
			if markdown {
				format = render.MarkdownReport
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) (err error) {
				if variant != "" {
					if id, err = latestRolloutOf(c, args[0], variant); err != nil {
						return err
					}
				}
				request := &donav1.GetRolloutRequest{Service: args[0], Id: id}
				d, err := cliapp.Call(c, "rollout of "+args[0], donav1.NewInsightsClient(c.GRPC).GetRollout, request)
				if err != nil {
					return err
				}
				failed := failedWithEvidence(a, c, d.GetStatus())
				if !a.JSON {
					return a.PrintLines(format(d, failed...)...)
				}
				raw, err := reportJSON(d, failed)
				if err != nil {
					return cliapp.Failf("OUTPUT", "cannot encode the response as JSON: %v", err)
				}
				return a.PrintRawJSON(raw)
			})
		},
	}
	cmd.Flags().StringVar(&id, "id", "", "report the rollout with this ID")
	cmd.Flags().StringVar(&variant, "variant", "", "report the latest rollout of this version")
	cmd.Flags().BoolVar(&markdown, "markdown", false, "write Markdown, for a CI summary or a pull request")
	return cmd
}

func latestRolloutOf(c *cliapp.Conn, service, variant string) (id string, err error) {
	history, err := cliapp.Call(c, "rollouts of "+service, donav1.NewInsightsClient(c.GRPC).ListRollouts, &donav1.ListRolloutsRequest{Service: service})
	if err != nil {
		return "", err
	}
	for _, r := range history.GetRollouts() { // newest first
		if r.GetStatus().GetCanaryVariant() == variant {
			return r.GetStatus().GetId(), nil
		}
	}
	return "", cliapp.Failf("NOT_FOUND", "%s has no recent rollout of %s", service, variant)
}
