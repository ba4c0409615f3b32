package cli

import (
	"github.com/spf13/cobra"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) serviceCommand() *cobra.Command {
	list := a.servicesCommand()
	list.Use = "list"
	return group("service", "List and delete services", list,
		a.deleteCommand("service", "SERVICE", "Permanently delete a service and all its settings, releases and artifacts; keep its audit log",
			func(c *connection, name, reason string) (*donav1.Empty, error) {
				return call(c, "delete", c.control.DeleteService, &donav1.DeleteServiceRequest{Service: name, Reason: reason})
			}))
}

func (a *app) releaseDeleteCommand() *cobra.Command {
	return a.deleteCommand("release", "SERVICE/NUMBER", "Delete a release that no active deployment uses",
		func(c *connection, id, reason string) (*donav1.Empty, error) {
			return call(c, "delete", c.control.DeleteRelease, &donav1.DeleteReleaseRequest{ReleaseId: id, Reason: reason})
		})
}

func (a *app) artifactDeleteCommand() *cobra.Command {
	return a.deleteCommand("artifact", "SERVICE:VERSION", "Delete an artifact that no release uses",
		func(c *connection, id, reason string) (*donav1.Empty, error) {
			return call(c, "delete", c.control.DeleteArtifact, &donav1.DeleteArtifactRequest{ArtifactId: id, Reason: reason})
		})
}

func (a *app) deleteCommand(kind, argument, short string, remove func(c *connection, id, reason string) (*donav1.Empty, error)) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "delete " + argument,
		Short: short,
		Args:  positional(argument),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := remove(c, args[0], reason)
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return []string{"deleted " + kind + " " + args[0]} })
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log")
	return cmd
}
