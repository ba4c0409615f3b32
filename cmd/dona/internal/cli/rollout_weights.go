package cli

import (
	"strings"

	"github.com/spf13/cobra"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) weightsCommand() *cobra.Command {
	request := &donav1.SetWeightsRequest{}
	cmd := &cobra.Command{
		Use:   "weights SERVICE VARIANT=PERCENT...",
		Short: "Set the traffic split directly, without analysis",
		Long: `Set the traffic split directly, without analysis. The percentages must add up to
100, and every variant with a share needs an eligible endpoint. List the variants
in the same order each time to keep users on their variant.

  dona rollout weights checkout v2=0.5 v1=99.5
  dona rollout weights checkout --clear`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || request.Clear == (len(args) > 1) {
				return usage("%s requires SERVICE and either VARIANT=PERCENT arguments or --clear", cmd.CommandPath())
			}
			return checkArgument("SERVICE", args[0])
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Service = args[0]
			for _, arg := range args[1:] {
				variant, value, err := assignment("a weight", arg)
				if err != nil {
					return err
				}
				share, err := parseShare(value)
				if err != nil {
					return usage("the weight of %s %v", variant, err)
				}
				request.Shares = append(request.Shares, &donav1.VariantShare{Variant: variant, BasisPoints: share})
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				if _, err := call(c, "weights of "+args[0], c.control.SetWeights, request); err != nil {
					return err
				}
				return a.answer(request, func() []string {
					if request.Clear {
						return []string{args[0] + ": weights cleared; all variants receive traffic"}
					}
					return []string{args[0] + ": weights set to " + strings.Join(args[1:], " ")}
				})
			})
		},
	}
	cmd.Flags().BoolVar(&request.Clear, "clear", false, "remove the split, so that all variants receive traffic")
	reasonFlag(cmd, &request.Reason)
	return cmd
}
