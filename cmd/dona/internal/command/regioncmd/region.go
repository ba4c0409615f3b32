// Package regioncmd implements dona region, which defines regions, their boundaries and their
// networks. Package cli adds it to the command tree.
package regioncmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Command returns dona region.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("region", "Keep calls inside a boundary, such as the EU, for data residency",
		setCommand(a), listCommand(a), deleteCommand(a))
	cmd.Example = "  dona region set eu-west --boundary eu --network 10.1.0.0/16"
	return cmd
}

func setCommand(a *cliapp.App) *cobra.Command {
	var f setFlags
	cmd := &cobra.Command{
		Use:   "set REGION",
		Short: "Define or update a region; omitted settings are unchanged",
		Example: `  dona region set eu-west --boundary eu --network 10.1.0.0/16
  dona region set us-east --network 10.3.0.0/16 --network 2001:db8:3::/48
  dona region set eu-central --boundary eu --dry-run
  dona region set eu-west --clear-boundary --clear-networks`,
		Long: `A caller in a region with a boundary gets only the endpoints inside that boundary, for
every service. An endpoint whose address lies only in another region's networks gets no
traffic. While a boundary exists, a caller in no defined region gets no endpoint, so
define all regions before the first boundary.

If connected callers would lose a service or be released from a boundary, an ingress rule
would have no endpoint, or an endpoint would be excluded, the command lists them, changes
nothing and exits 4.

After a change, it waits up to 3 s for the callers to confirm the new rules, and names those
whose calls may still leave a boundary. The exit code is 0 even so.`,
		Args: cliapp.Args("REGION"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := f.request(args[0], cmd.Flags())
			if err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				change, err := cliapp.Call(c, "region "+request.Name, donav1.NewRegionsClient(c.GRPC).SetRegion, request)
				if err != nil {
					return err
				}
				if !f.clearNetworks {
					warnAboutDroppedNetworks(a, change)
				}
				return f.report(a, c, change)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.boundary, "boundary", "", "`NAME` of the boundary that the region belongs to, such as eu")
	fl.StringSliceVar(&f.networks, "network", nil, "`CIDR` range of the region's addresses; repeatable; replaces the current list")
	fl.BoolVar(&f.clearBoundary, "clear-boundary", false, "remove the region from its boundary, so that its callers may use any region")
	fl.BoolVar(&f.clearNetworks, "clear-networks", false, "remove all networks of the region")
	f.add(fl)
	return cmd
}

type setFlags struct {
	changeFlags
	boundary                     string
	networks                     []string
	clearBoundary, clearNetworks bool
}

// request rejects empty values. They are usually unset shell variables, and must not open a boundary.
func (f *setFlags) request(name string, flags *pflag.FlagSet) (*donav1.SetRegionRequest, error) {
	hasBoundary, hasNetworks := flags.Changed("boundary"), flags.Changed("network")
	switch {
	case hasBoundary && f.clearBoundary:
		return nil, cliapp.Usagef("--clear-boundary cannot be combined with --boundary")
	case hasNetworks && f.clearNetworks:
		return nil, cliapp.Usagef("--clear-networks cannot be combined with --network")
	case hasBoundary && f.boundary == "":
		return nil, cliapp.Usagef("--boundary must not be empty; to remove the region from its boundary, use --clear-boundary")
	case hasNetworks && len(f.networks) == 0:
		return nil, cliapp.Usagef("--network must not be empty; to remove all networks, use --clear-networks")
	}
	if err := limits.OptionalName(f.boundary); err != nil {
		return nil, cliapp.Usagef("--boundary %v", err)
	}
	request := &donav1.SetRegionRequest{Name: name, Networks: f.networks, ClearNetworks: f.clearNetworks,
		Force: f.force, ReleaseCallers: f.release, DryRun: f.dryRun}
	if hasBoundary || f.clearBoundary {
		request.Boundary = &f.boundary
	}
	return request, nil
}

func warnAboutDroppedNetworks(a *cliapp.App, change *donav1.RegionChange) {
	kept := func(network string) bool { return slices.Contains(change.GetRegion().GetNetworks(), network) }
	if dropped := slices.DeleteFunc(slices.Clone(change.GetPrevious().GetNetworks()), kept); len(dropped) > 0 {
		a.Warnf("--network replaces the list, which drops %s; to keep a network, repeat it", strings.Join(dropped, ", "))
	}
}

func deleteCommand(a *cliapp.App) *cobra.Command {
	var f changeFlags
	cmd := &cobra.Command{
		Use:   "delete REGION",
		Short: "Delete a region's definition",
		Long: `Its endpoints stay registered, but callers inside its boundary no longer get them. Its
own callers get no endpoint while a boundary exists, unless a network places them.
The effect is checked as for "dona region set".`,
		Args: cliapp.Args("REGION"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			request := &donav1.DeleteRegionRequest{Name: args[0], Force: f.force, ReleaseCallers: f.release, DryRun: f.dryRun}
			change, err := cliapp.Call(c, "region "+request.Name, donav1.NewRegionsClient(c.GRPC).DeleteRegion, request)
			if err != nil {
				return err
			}
			return f.report(a, c, change)
		}),
	}
	f.add(cmd.Flags())
	return cmd
}

func listCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the regions, and the services that are exempt from boundaries",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "regions", donav1.NewRegionsClient(c.GRPC).ListRegions, &donav1.ListRegionsRequest{}, a.Style().Regions)
		}),
	}
}

// changeFlags are the flags of every command that changes a region.
type changeFlags struct{ force, release, dryRun bool }

func (f *changeFlags) add(flags *pflag.FlagSet) {
	flags.BoolVar(&f.force, "force", false, "apply the change even if callers lose a service or endpoints are excluded")
	flags.BoolVar(&f.release, "release-callers", false, "apply the change even if callers leave their boundary, or go from no endpoint to any region")
	flags.BoolVar(&f.dryRun, "dry-run", false, "change nothing; show the effect, and exit 4 if the change requires --force or --release-callers")
}

// report prints a change, and fails if its effect requires a flag that was not given.
func (f *changeFlags) report(a *cliapp.App, c *cliapp.Conn, change *donav1.RegionChange) error {
	text := func() []string { return a.Style().RegionChange(change) }
	if change.Applied && !f.dryRun {
		return c.PrintRuleChange("", change, text)
	}
	if err := a.Print(change, text); err != nil {
		return err
	}
	harm, flags := residency.Unconfirmed(change, f.force, f.release)
	wouldApply := f.dryRun && harm == ""
	if change.Applied || wouldApply {
		return nil
	}
	refused := &cliapp.Error{Exit: cliapp.ExitRefused, Kind: "REFUSED",
		Message: "nothing was changed, because this would " + harm + "; fix what is listed, or use " + flags}
	if a.JSON {
		refused.Kind = cliapp.KindReported
	}
	return refused
}
