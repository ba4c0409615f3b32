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
	var regions []string
	cmd := &cobra.Command{
		Use:   "set SERVICE HOST[/PATH]",
		Short: "Route requests for a hostname and path prefix to a service",
		Example: `  dona ingress set checkout shop.example.com/api --region eu-west
  dona ingress set pages '*.example.com'`,
		Long: `HOST is an exact name or a wildcard such as *.example.com. An exact name takes precedence
over a wildcard; after that the longest prefix wins. Prefixes match whole path segments.`,
		Args: cliapp.Args("SERVICE", "HOST/PATH"),
		RunE: func(cmd *cobra.Command, args []string) error {
			host, prefix, err := parseRoute(args[1])
			if err != nil {
				return err
			}
			if err := cliapp.CheckRegions(regions); err != nil {
				return err
			}
			rule := &donav1.Ingress{Service: args[0], Host: host, PathPrefix: prefix, AllowedRegions: regions}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				request := &donav1.SetIngressRequest{Service: rule.Service, Host: host, PathPrefix: prefix, AllowedRegions: regions}
				if _, err := cliapp.Call(c, "ingress of "+rule.Service, c.Control.SetIngress, request); err != nil {
					return err
				}
				if warning := setup.IgnoredRule(rule); warning != "" {
					a.Warnf("%s", warning)
				}
				return a.Print(rule, func() []string { return a.Style().Ingresses([]*donav1.Ingress{rule}) })
			})
		},
	}
	cmd.Flags().StringSliceVar(&regions, "region", nil, "region allowed to serve these requests; may be repeated")
	return cmd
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
