package cli

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// applyOptions are shared by apply and diff.
type applyOptions struct {
	paths, revisions []string
	request          donav1.ApplyRequest
}

func (o *applyOptions) add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringArrayVarP(&o.paths, "file", "f", nil, "a YAML or JSON file, a directory of them, or - for stdin; may be repeated")
	fl.BoolVar(&o.request.Prune, "prune", false, "delete the settings of these services that the files omit")
	fl.BoolVar(&o.request.Supersede, "supersede", false, "replace an active rollout of another variant, or abort it to return to stable")
	fl.BoolVar(&o.request.Retry, "retry", false, "start a variant again after an abort, or after its quarantine was lifted")
	// The shell expands -f *.yaml to further arguments.
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(o.paths) == 0 {
			return usage("%s requires -f FILE; see %[1]s --help", cmd.CommandPath())
		}
		o.paths = append(o.paths, args...)
		return nil
	}
}

// withFiles completes the request and connects.
func (a *app) withFiles(cmd *cobra.Command, o *applyOptions, do func(*connection, donav1.DeclarativeClient) error) (err error) {
	o.request.ExpectedRevisions = map[string]string{}
	for _, text := range o.revisions {
		service, revision, _ := strings.Cut(text, "=")
		if revision == "" || o.request.ExpectedRevisions[service] != "" {
			return usage("--expected-revision must be SERVICE=REVISION, once per service, got %s", limits.QuoteOrEmpty(text))
		}
		o.request.ExpectedRevisions[service] = revision
	}
	if o.request.Files, err = a.readServiceFiles(o.paths); err != nil {
		return err
	}
	return a.withHost(cmd.Context(), func(c *connection) error {
		if !cmd.Flags().Changed("timeout") {
			c.timeout = time.Minute // one call covers all services
		}
		return do(c, donav1.NewDeclarativeClient(c.conn))
	})
}

func (a *app) applyCommand() *cobra.Command {
	var o applyOptions
	var wait bool
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Configure services from YAML files",
		Long: `Configure services from YAML files: policy, flags, segments, ingress, sharing and
the rollout template. Changing "variant" starts a rollout. Each service changes in one
transaction, and nothing changes if any file is invalid.

  dona export checkout > checkout.yaml
  dona diff -f checkout.yaml
  dona apply -f checkout.yaml --wait`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withFiles(cmd, &o, func(c *connection, client donav1.DeclarativeClient) error {
				reply, err := call(c, "apply", client.Apply, &o.request)
				if err != nil {
					return err
				}
				if err := a.showChanges(reply, render.Applied); err != nil || !wait {
					return err
				}
				return a.awaitVariants(c, reply.Services)
			})
		},
	}
	o.add(cmd)
	reasonFlag(cmd, &o.request.Reason)
	cmd.Flags().BoolVar(&wait, "wait", false, "wait for the rollouts; exit 0 if all are PROMOTED, 1 otherwise")
	cmd.Flags().StringArrayVar(&o.revisions, "expected-revision", nil, "SERVICE=REVISION from dona diff; fail if the service has changed since")
	return cmd
}

func (a *app) diffCommand() *cobra.Command {
	var o applyOptions
	cmd := &cobra.Command{
		Use:   "diff -f FILE",
		Short: "Preview dona apply and its impact; exit 0 if nothing would change, 5 otherwise",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withFiles(cmd, &o, func(c *connection, client donav1.DeclarativeClient) error {
				reply, err := call(c, "diff", client.Diff, &o.request)
				if err != nil {
					return err
				}
				changed := 0
				for _, s := range reply.Services {
					changed += min(len(s.Changes), 1)
				}
				if err := a.showChanges(reply, render.Diff); err != nil || changed == 0 {
					return err
				}
				return &failure{code: ExitUnverified, kind: kindTold, msg: fmt.Sprintf("services that would change: %d of %d", changed, len(reply.Services))}
			})
		},
	}
	o.add(cmd)
	return cmd
}

func (a *app) exportCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "export SERVICE",
		Short: "Print a service's configuration as YAML for dona apply",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "export of "+args[0], donav1.NewDeclarativeClient(c.conn).Export, &donav1.ExportRequest{Service: args[0]})
				if err != nil {
					return err
				}
				// The marker lets exports be concatenated.
				return a.answer(reply, func() []string { return []string{"---", strings.TrimSuffix(reply.Content, "\n")} })
			})
		},
	}
}

// showChanges prints a response, and fails if it has problems.
func (a *app) showChanges(reply *donav1.ApplyReply, format func(*donav1.ServiceChanges) []string) error {
	err := a.answer(reply, func() (lines []string) {
		for _, s := range reply.Services {
			lines = append(lines, format(s)...)
		}
		return lines
	})
	for _, s := range reply.Services {
		for _, warning := range s.Warnings {
			a.note(render.Clean("warning: " + s.Service + ": " + warning))
		}
	}
	if err != nil || len(reply.Problems) == 0 {
		return err
	}
	f := &failure{code: ExitFailed, kind: kindTold, msg: "nothing was changed"}
	for _, p := range reply.Problems {
		fmt.Fprintln(a.errOut, render.Clean(fmt.Sprintf("%s:%d:%d: %s", p.File, p.Line, p.Column, p.Message)))
		if !p.Denied {
			f.code = ExitConfig
		}
	}
	if len(reply.Services) > 0 {
		f.code, f.msg = ExitFailed, "only the listed services were applied"
	}
	return f
}

// awaitVariants waits for every rollout, also after one has failed.
func (a *app) awaitVariants(c *connection, services []*donav1.ServiceChanges) (first error) {
	for _, s := range services {
		var err error
		if s.Blocked != "" {
			err = failed("ENDED", "%s: the desired variant is not being rolled out (%s)", s.Service, strings.ReplaceAll(s.Blocked, "_", " "))
		} else if s.RolloutId != "" {
			err = a.watchRolloutID(c, s.Service, s.RolloutId, 0)
			a.screen.Keep()
		}
		if c.ctx.Err() != nil {
			return c.ctx.Err()
		}
		if first != nil && err != nil {
			a.note(render.Clean(err.Error()))
		}
		first = cmp.Or(first, err)
	}
	return first
}
