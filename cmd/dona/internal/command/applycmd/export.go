package applycmd

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// documentMarker precedes each service, so that exports can be concatenated.
const documentMarker = "---\n"

func exportCommand(a *cliapp.App) *cobra.Command {
	var all, regions, secrets bool
	cmd := &cobra.Command{
		Use:     "export SERVICE",
		Short:   "Print a service's configuration, or the regions, as YAML for dona apply",
		Example: "  dona export checkout > checkout.yaml\n  dona export --regions > regions.yaml",
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case !all && !regions:
				return cliapp.Args("SERVICE")(cmd, args)
			case all && regions:
				return cliapp.Usagef("--all includes the regions; omit --regions")
			case len(args) > 0 && all:
				return cliapp.Usagef("SERVICE and --all are mutually exclusive")
			case len(args) > 0:
				return cliapp.Usagef("SERVICE and --regions are mutually exclusive")
			}
			return nil
		},
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) (err error) {
			var reply *donav1.ExportReply
			var corrupt []string
			switch {
			case all:
				reply, corrupt, err = exportAll(c, secrets)
			case regions:
				reply, err = exportRegions(c)
			default:
				reply, err = export(c, &donav1.ExportRequest{Service: args[0], IncludeSecrets: secrets})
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
			err = a.Print(reply, func() []string { return []string{documentMarker + strings.TrimSuffix(reply.Content, "\n")} })
			return cmp.Or(err, a.OmittedError(corrupt))
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "export the regions and every service that you can read, instead of SERVICE")
	cmd.Flags().BoolVar(&regions, "regions", false, "export the regions instead of SERVICE")
	cmd.Flags().BoolVar(&secrets, "include-secrets", false, "print literal plugin secrets instead of ***; requires the admin role")
	return cmd
}

func export(c *cliapp.Conn, request *donav1.ExportRequest) (*donav1.ExportReply, error) {
	return cliapp.Call(c, "export of "+request.Service, donav1.NewDeclarativeClient(c.GRPC).Export, request)
}

// exportRegions fails with the kind NOT_FOUND if there are none.
func exportRegions(c *cliapp.Conn) (*donav1.ExportReply, error) {
	list, err := cliapp.Call(c, "regions", donav1.NewRegionsClient(c.GRPC).ListRegions, &donav1.ListRegionsRequest{})
	if err != nil {
		return nil, err
	}
	if len(list.Regions) == 0 {
		return nil, cliapp.Failf("NOT_FOUND", "no regions are defined")
	}
	type region struct {
		Boundary string   `yaml:"boundary,omitempty"`
		Networks []string `yaml:"networks,omitempty,flow"`
	}
	byName := map[string]region{}
	for _, r := range list.Regions {
		byName[r.Name] = region{r.Boundary, r.Networks}
	}
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	err = errors.Join(encoder.Encode(map[string]any{"regions": byName}), encoder.Close())
	return &donav1.ExportReply{Content: text.String()}, err
}

// exportAll returns the regions and all services but the corrupt ones. The content names those
// too, because a saved file would otherwise look complete.
func exportAll(c *cliapp.Conn, secrets bool) (reply *donav1.ExportReply, corrupt []string, err error) {
	list, err := cliapp.Call(c, "services", c.Control.ListServices, &donav1.ListServicesRequest{})
	if err != nil {
		return nil, nil, err
	}
	var documents []string
	regions, err := exportRegions(c)
	switch {
	case err == nil:
		documents = append(documents, regions.Content)
	case cliapp.HasKind(err, "NOT_FOUND"), cliapp.HasKind(err, "PERMISSION_DENIED"): // a deployer cannot read them
	default:
		return nil, nil, err
	}
	services, corrupt, err := exportServices(c, slices.Sorted(slices.Values(list.Services)), secrets)
	if err != nil {
		return nil, nil, err
	}
	documents = append(documents, services...)
	if len(documents)+len(corrupt) == 0 {
		return nil, nil, cliapp.Failf("NOT_FOUND", "the host has no service that you can read")
	}
	var content strings.Builder
	for _, name := range corrupt {
		content.WriteString("# Incomplete: service " + render.Clean(name) + " has a corrupt record.\n")
	}
	content.WriteString(strings.Join(documents, documentMarker))
	return &donav1.ExportReply{Content: content.String()}, corrupt, nil
}

// exportServices asks for many services in each call, and continues after the last that it gets.
func exportServices(c *cliapp.Conn, names []string, secrets bool) (documents, corrupt []string, err error) {
	for len(names) > 0 {
		more := names[1:min(len(names), 1+limits.MoreItems)]
		reply, err := export(c, &donav1.ExportRequest{Service: names[0], MoreServices: more, IncludeSecrets: secrets})
		switch {
		case err == nil:
			documents = append(documents, reply.Content)
		case errors.Is(err, protocol.CorruptRecord):
			corrupt = append(corrupt, names[0])
		case !cliapp.HasKind(err, "NOT_FOUND"): // otherwise deleted since it was listed
			return nil, nil, err
		}
		answered := reply.GetMore()[:min(len(reply.GetMore()), len(more))]
		for _, next := range answered {
			documents = append(documents, next.Content)
		}
		names = names[1+len(answered):]
	}
	return documents, corrupt, nil
}
