package applycmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// documentMarker precedes each service, so that exports can be concatenated.
const documentMarker = "---\n"

func exportCommand(a *cliapp.App) *cobra.Command {
	var all, secrets bool
	cmd := &cobra.Command{
		Use:     "export SERVICE",
		Short:   "Print a service's configuration as YAML for dona apply",
		Example: "  dona export checkout > checkout.yaml",
		Args: func(cmd *cobra.Command, args []string) error {
			if !all {
				return cliapp.Args("SERVICE")(cmd, args)
			} else if len(args) > 0 {
				return cliapp.Usagef("SERVICE and --all are mutually exclusive")
			}
			return nil
		},
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) (err error) {
			var reply *donav1.ExportReply
			if all {
				reply, err = exportAll(c, secrets)
			} else {
				reply, err = export(c, args[0], secrets)
			}
			if err != nil {
				return err
			}
			if strings.Contains(reply.Content, "'***'") {
				a.Warnf("secrets are masked, so this export cannot restore a lost service; that requires --include-secrets")
			}
			if len(reply.Content) > maxServiceFiles {
				a.Warnf("the export has %d bytes, and one apply accepts %d; to apply it, split it at the --- lines or move ID lists to files", len(reply.Content), maxServiceFiles)
			}
			return a.Print(reply, func() []string { return []string{documentMarker + strings.TrimSuffix(reply.Content, "\n")} })
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "export every service that you can read, instead of SERVICE")
	cmd.Flags().BoolVar(&secrets, "include-secrets", false, "print literal plugin secrets instead of ***; requires the admin role")
	return cmd
}

func export(c *cliapp.Conn, service string, secrets bool) (*donav1.ExportReply, error) {
	return cliapp.Call(c, "export of "+service, donav1.NewDeclarativeClient(c.GRPC).Export, &donav1.ExportRequest{Service: service, IncludeSecrets: secrets})
}

// exportAll returns all services or an error, because a partial export would look complete.
func exportAll(c *cliapp.Conn, secrets bool) (*donav1.ExportReply, error) {
	list, err := cliapp.Call(c, "services", c.Control.ListServices, &donav1.ListServicesRequest{})
	if err != nil {
		return nil, err
	}
	var documents []string
	pace := rate.NewLimiter(90, 200) // a host allows 100 calls per second, with a burst of 400
	for _, service := range slices.Sorted(slices.Values(list.Services)) {
		if err := pace.Wait(c.Ctx); err != nil {
			return nil, err
		}
		if reply, err := export(c, service, secrets); err == nil {
			documents = append(documents, reply.Content)
		} else if !cliapp.HasKind(err, "NOT_FOUND") { // otherwise deleted since it was listed
			return nil, err
		}
	}
	if len(documents) == 0 {
		return nil, cliapp.Failf("NOT_FOUND", "the host has no service that you can read")
	}
	return &donav1.ExportReply{Content: strings.Join(documents, documentMarker)}, nil
}
