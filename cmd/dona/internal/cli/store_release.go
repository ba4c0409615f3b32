package cli

import (
	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) storeReleaseCommand() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "release [--reason TEXT]",
		Short: "Send the configuration to clients again after an adoption",
		Long: `After "dona store adopt", clients keep the configuration that they had and get no updates.
Restore your flags, policies, weights, ingress and sharing rules, pool configuration and
revocations first, and set every rolled-back variant that still runs to 0%. This command
then publishes the store's contents on all hosts. It is audited, and does nothing if no
adoption is waiting for it.

  dona apply -f services/ && dona store release --reason 'restored from Git'`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := limits.Text(reason, limits.ReasonLen); err != nil {
				return usage("--reason %v", err)
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "release", c.admin.ReleaseStore, &donav1.ReleaseStoreRequest{Reason: reason})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string {
					if !reply.GetReleased() {
						return []string{"nothing to release: clients already get the store's configuration"}
					}
					return []string{"released the store: clients now get its configuration"}
				})
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "note for the audit log")
	return cmd
}
