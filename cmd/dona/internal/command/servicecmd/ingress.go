package servicecmd

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func ingressCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("ingress", "Manage ingress rules",
		ingressSetCommand(a), ingressListCommand(a), ingressDeleteCommand(a))
	cmd.Example = "  dona ingress set checkout shop.example.com/api"
	return cmd
}

// parseRoute parses HOST or HOST/PATH.
func parseRoute(text string) (host, prefix string, err error) {
	host, rest, found := strings.Cut(text, "/")
	prefix = "/" + rest
	if err := ingressrule.CheckHost(host); err != nil {
		return "", "", cliapp.Usagef("invalid host %s in HOST/PATH: %v", limits.Quote(host), err)
	}
	if err := ingressrule.CheckPrefix(prefix); found && err != nil {
		return "", "", cliapp.Usagef("invalid path %s in HOST/PATH: %v", limits.Quote(prefix), err)
	}
	return host, prefix, nil
}

func ingressSetCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.SetIngressRequest{}
	cmd := &cobra.Command{
		Use:   "set SERVICE HOST[/PATH]",
		Short: "Route requests for a hostname and path prefix to a service",
		Example: `  dona ingress set checkout shop.example.com/api --region eu-west
  dona ingress set pages '*.example.com'`,
		Long: `HOST is an exact name or a wildcard such as *.example.com. An exact name takes precedence
over a wildcard; after that the longest prefix wins. Prefixes match whole path segments.

An existing rule keeps its regions unless you pass --region or --clear-regions. If a connected
proxy would have no endpoint in the new regions, the command names it, changes nothing and exits 4.`,
		Args: cliapp.Args("SERVICE", "HOST/PATH"),
		RunE: func(cmd *cobra.Command, args []string) error {
			host, prefix, err := parseRoute(args[1])
			if err != nil {
				return err
			}
			if err := checkRegions(request.AllowedRegions, request.ClearRegions); err != nil {
				return err
			}
			request.Service, request.Host, request.PathPrefix = args[0], host, prefix
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				if _, err := cliapp.Call(c, "ingress of "+request.Service, c.Control.SetIngress, request); err != nil {
					return err
				}
				rule, err := storedRule(c, request)
				if err != nil {
					return err
				}
				if warning := setup.IgnoredRule(rule); warning != "" {
					a.Warnf("%s", warning)
				}
				return a.Print(rule, func() []string { return a.Style().Ingresses([]*donav1.Ingress{rule}) })
			})
		},
	}
	cmd.Flags().StringSliceVar(&request.AllowedRegions, "region", nil, "region allowed to serve these requests; may be repeated; replaces the current list")
	cmd.Flags().BoolVar(&request.ClearRegions, "clear-regions", false, "let every region serve these requests")
	forceFlag(cmd, &request.Force)
	return cmd
}

// storedRule returns the rule that a request has set, with the regions that the host has kept.
func storedRule(c *cliapp.Conn, request *donav1.SetIngressRequest) (*donav1.Ingress, error) {
	status, err := c.Status(request.Service)
	for _, rule := range status.GetIngresses() {
		if rule.GetHost() == request.Host && rule.GetPathPrefix() == request.PathPrefix {
			return rule, nil
		}
	}
	return &donav1.Ingress{Service: request.Service, Host: request.Host, PathPrefix: request.PathPrefix, AllowedRegions: request.AllowedRegions}, err
}

func checkRegions(regions []string, clearRegions bool) error {
	if clearRegions && regions != nil {
		return cliapp.Usagef("--clear-regions cannot be combined with --region")
	}
	return cliapp.CheckRegions(regions)
}

func forceFlag(cmd *cobra.Command, force *bool) {
	cmd.Flags().BoolVar(force, "force", false, "apply the change even if it cuts off connected callers")
}

func ingressDeleteCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "delete SERVICE HOST[/PATH]",
		Short: "Delete a rule",
		Args:  cliapp.Args("SERVICE", "HOST/PATH"),
		RunE: func(cmd *cobra.Command, args []string) error {
			host, prefix, err := parseRoute(args[1])
			if err != nil {
				return err
			}
			request := &donav1.SetIngressRequest{Service: args[0], Host: host, PathPrefix: prefix, Delete: true}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "ingress of "+args[0], c.Control.SetIngress, request, func(*donav1.Empty) []string {
					return []string{fmt.Sprintf("%s%s no longer routes to %s", render.Clean(host), render.Clean(prefix), args[0])}
				})
			})
		},
	}
}

func ingressListCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list [SERVICE]",
		Short: "List the ingress rules of one service or of all services",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return cliapp.Args("SERVICE")(cmd, args)
		},
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			rules, corrupt, err := listIngresses(c, args)
			if err != nil {
				return err
			}
			err = a.Print(&donav1.StatusReply{Ingresses: rules}, func() []string {
				return cliapp.ListOr(rules, a.Style().Ingresses, "no ingress rules")
			})
			return cmp.Or(err, a.OmittedError(corrupt))
		}),
	}
}

// listIngresses returns the rules of the service in args, or of all services if args is empty.
func listIngresses(c *cliapp.Conn, args []string) (rules []*donav1.Ingress, corrupt []string, err error) {
	if len(args) > 0 {
		status, err := c.Status(args[0])
		return status.GetIngresses(), nil, err
	}
	all, corrupt, err := listSummaries(c, donav1.SummaryView_SUMMARY_VIEW_INGRESSES)
	for _, summary := range all {
		rules = append(rules, summary.GetIngresses()...)
	}
	return rules, corrupt, err
}
