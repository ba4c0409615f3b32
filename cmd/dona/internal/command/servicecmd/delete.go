package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func serviceDeleteCommand(a *cliapp.App) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "delete SERVICE",
		Short: "Permanently delete a service and all its settings, releases and artifacts; keep its audit log",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			name := args[0]
			before, _ := c.Status(name) // a service without a readable status can still be deleted
			reply, err := cliapp.Call(c, "delete", c.Control.DeleteService, &donav1.DeleteServiceRequest{Service: name, Reason: reason})
			if err != nil {
				return err
			}
			text := func() []string { return []string{"deleted service " + name} }
			if before.GetPolicy().GetCrossBoundary() { // the exception ends with the service
				return c.PrintRuleChange(name, reply, text)
			}
			return a.Print(reply, text)
		}),
	}
	cliapp.ReasonFlag(cmd, &reason)
	return cmd
}
