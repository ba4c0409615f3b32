// Package applycmd implements the commands for service files: apply, diff, validate and
// export. Package cli adds them to the command tree.
package applycmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Commands returns the top-level commands of this package. dona apply --wait calls watch.
func Commands(a *cliapp.App, watch WatchFunc) []*cobra.Command {
	return []*cobra.Command{applyCommand(a, watch), diffCommand(a), validateCommand(a), exportCommand(a)}
}

// WatchFunc watches a rollout until it ends, and fails unless it is promoted.
type WatchFunc func(a *cliapp.App, c *cliapp.Conn, service, id string, stepDuration time.Duration) error

// applyOptions are shared by apply, diff and validate.
type applyOptions struct {
	paths, exclude, revisions []string
	request                   donav1.ApplyRequest
}

// addFiles adds the options that need no host.
func (o *applyOptions) addFiles(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringArrayVarP(&o.paths, "file", "f", nil, "a YAML or JSON file, a directory of them, or - for stdin; may be repeated")
	fl.StringArrayVar(&o.exclude, "exclude", nil, "skip the files and directories that match a pattern, such as 'values-*.yaml'; may be repeated")
	fl.BoolVar(&o.request.Prune, "prune", false, "delete the settings of these services that the files omit")
	// The shell expands -f *.yaml to further arguments.
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(o.paths) == 0 {
			return cliapp.Usagef("%s requires -f FILE; see %[1]s --help", cmd.CommandPath())
		}
		if len(args) > 0 && len(o.exclude) > 0 {
			return cliapp.Usagef("%s could belong to -f or to --exclude; quote each pattern, and give each path its own -f", limits.QuoteOrEmpty(args[0]))
		}
		o.paths = append(o.paths, args...)
		return nil
	}
}

func (o *applyOptions) add(cmd *cobra.Command) {
	o.addFiles(cmd)
	fl := cmd.Flags()
	fl.BoolVar(&o.request.Supersede, "supersede", false, "replace an active rollout of another variant, or abort it to return to stable")
	fl.BoolVar(&o.request.Retry, "retry", false, "start a variant again after an abort, or after its quarantine was lifted")
	fl.StringSliceVar(&o.request.Enable, "enable", nil, "SERVICE/FLAG of a disabled flag that the files may enable, redefine or prune; may be repeated")
	fl.BoolVar(&o.request.Force, "force", false, "apply the files even if connected callers lose a service or endpoints are excluded")
	fl.BoolVar(&o.request.ReleaseCallers, "release-callers", false, "change the regions even if callers leave their boundary; with --prune, delete omitted residency and sharing rules")
}

// withFiles completes the request and connects.
func withFiles(a *cliapp.App, cmd *cobra.Command, o *applyOptions, do func(*cliapp.Conn, donav1.DeclarativeClient) error) (err error) {
	o.request.ExpectedRevisions = map[string]string{}
	for _, text := range o.revisions {
		service, revision, _ := strings.Cut(text, "=")
		if revision == "" || o.request.ExpectedRevisions[service] != "" {
			return cliapp.Usagef("--expected-revision must be SERVICE=REVISION, once per service, got %s", limits.QuoteOrEmpty(text))
		}
		o.request.ExpectedRevisions[service] = revision
	}
	if o.request.Files, err = readServiceFiles(a, o.paths, o.exclude); err != nil {
		return err
	}
	return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
		c.SetDefaultTimeout(cmd, defaultTimeout(o.request.Files))
		return do(c, donav1.NewDeclarativeClient(c.GRPC))
	})
}

// defaultTimeout grows with the files, because one call covers all services.
func defaultTimeout(files []*donav1.ServiceFile) time.Duration {
	const linesPerMinute, hostLimit = 5000, 10 * time.Minute
	lines := 0
	for _, f := range files {
		lines += strings.Count(f.Content, "\n")
	}
	return min(time.Duration(1+lines/linesPerMinute)*time.Minute, hostLimit)
}

func applyCommand(a *cliapp.App, watch WatchFunc) *cobra.Command {
	var o applyOptions
	var wait bool
	var dryRun cliapp.DryRun
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Configure services and regions from YAML files",
		Example: `  dona export checkout > checkout.yaml
  dona diff -f checkout.yaml
  dona apply -f checkout.yaml --wait`,
		Long: `The files define policy, flags, segments, ingress, sharing and the rollout template.
Changing "variant" starts a rollout. Each service changes in one transaction, and nothing
changes if any file is invalid. If "variant" was rolled back or aborted, the other settings
still apply, and the exit code is 1.

If the files would cut off connected callers, or release them from a boundary, the command
lists them, changes nothing and exits 4. A document with "regions" is applied first.

--dry-run evaluates the files' checks instead. To preview the changes, use dona diff. The
default --timeout of both commands is one minute, and up to ten for large files.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := dryRun.Validate(); err != nil {
				return err
			}
			return withFiles(a, cmd, &o, func(c *cliapp.Conn, client donav1.DeclarativeClient) error {
				if dryRun.Enabled {
					return dryRun.Print(a, c, cmd, &donav1.EvaluateChecksRequest{Files: o.request.Files})
				}
				reply, err := cliapp.Call(c, "apply", client.Apply, &o.request)
				if err != nil {
					return withOutcome(err)
				}
				if err := showChanges(a, printerOf(a, c, reply), reply, unchanged, render.Applied); err != nil {
					return err
				}
				if !wait {
					return checkRestarted(reply.Services)
				}
				return awaitVariants(a, c, reply.Services, watch)
			})
		},
	}
	o.add(cmd)
	dryRun.AddFlags(cmd)
	cliapp.ReasonFlag(cmd, &o.request.Reason)
	cmd.Flags().BoolVar(&wait, "wait", false, "wait for the rollouts; exit 0 if all are PROMOTED, 1 otherwise")
	cmd.Flags().StringArrayVar(&o.revisions, "expected-revision", nil, "SERVICE=REVISION from dona diff; fail if the service has changed since")
	return cmd
}

func diffCommand(a *cliapp.App) *cobra.Command {
	var o applyOptions
	cmd := &cobra.Command{
		Use:     "diff -f FILE",
		Short:   "Preview dona apply and its impact; exit 0 if nothing would change, 5 otherwise",
		Example: "  dona diff -f services/",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withFiles(a, cmd, &o, func(c *cliapp.Conn, client donav1.DeclarativeClient) error {
				reply, err := cliapp.Call(c, "diff", client.Diff, &o.request)
				if err != nil {
					return err
				}
				changed := 0
				for _, s := range reply.Services {
					changed += min(len(s.Changes), 1)
				}
				if err := showChanges(a, a.Print, reply, unchanged, render.Diff); err != nil {
					return err
				}
				if reply.RegionEffect != nil {
					return &cliapp.Error{Exit: cliapp.ExitUnverified, Kind: cliapp.KindReported, Message: "the regions would change"}
				}
				if changed == 0 {
					return nil
				}
				return &cliapp.Error{Exit: cliapp.ExitUnverified, Kind: cliapp.KindReported, Message: fmt.Sprintf("services that would change: %d of %d", changed, len(reply.Services))}
			})
		},
	}
	o.add(cmd)
	return cmd
}

func validateCommand(a *cliapp.App) *cobra.Command {
	var o applyOptions
	cmd := &cobra.Command{
		Use:     "validate -f FILE",
		Short:   "Check service files without a host",
		Example: "  dona validate -f services/",
		Long: `The check covers syntax, keys, limits, rules, ID lists and the references between flags.
Plugins, roles and conflicts with the stored configuration require dona diff. The exit
code is 3 if a file is invalid. The command is not available on Windows.`,
		RunE: func(*cobra.Command, []string) (err error) {
			if o.request.Files, err = readServiceFiles(a, o.paths, o.exclude); err != nil {
				return err
			}
			reply, err := validate(&o.request)
			if err != nil {
				return err
			}
			return showChanges(a, a.Print, reply, "the files are invalid", func(s *donav1.ServiceChanges) []string { return []string{s.Service + ": valid"} })
		},
	}
	o.addFiles(cmd)
	cmd.Flags().Lookup("prune").Usage = "require the files to define every flag and segment that they refer to"
	return cmd
}

// withOutcome adds to the error of an apply that may have ended after some of its transactions.
func withOutcome(err error) error {
	failed, ok := errors.AsType[*cliapp.Error](err)
	if !ok {
		return err
	}
	switch failed.Kind {
	case "DEADLINE_EXCEEDED", "UNAVAILABLE", "AWAY", "INTERNAL":
		failed.Message += "; the files may be partly applied, and dona diff shows what remains"
	}
	return failed
}

const unchanged = "nothing was changed"

// A printer writes a message with --json, and otherwise the lines that text returns.
type printer func(m proto.Message, text func() []string) error

// printerOf returns the printer for an applied change. If that concerns the regions or an
// exception, it also names the callers that have not received it.
func printerOf(a *cliapp.App, c *cliapp.Conn, reply *donav1.ApplyReply) printer {
	if !reply.GetRegionEffect().GetApplied() && !slices.ContainsFunc(reply.Services, changesException) {
		return a.Print
	}
	return func(m proto.Message, text func() []string) error { return c.PrintRuleChange("", m, text) }
}

func changesException(s *donav1.ServiceChanges) bool {
	return slices.ContainsFunc(s.Changes, func(c *donav1.SettingChange) bool { return c.Path == "policy.cross_boundary" })
}

// showChanges prints a response. If that has problems, it fails with the message failure.
func showChanges(a *cliapp.App, show printer, reply *donav1.ApplyReply, failure string, format func(*donav1.ServiceChanges) []string) error {
	all := reply.Services
	if r := reply.Regions; r != nil {
		all = append([]*donav1.ServiceChanges{{Service: "regions", Changes: r.Changes, Warnings: r.Warnings}}, all...)
	}
	err := show(reply, func() (lines []string) {
		lines = a.Style().RegionEffect(reply.RegionEffect)
		for _, s := range all {
			lines = append(lines, format(s)...)
		}
		return lines
	})
	for _, s := range all {
		for _, warning := range s.Warnings {
			a.Note(render.Clean("warning: " + s.Service + ": " + warning))
		}
	}
	if err != nil || len(reply.Problems) == 0 {
		return err
	}
	f := &cliapp.Error{Exit: cliapp.ExitFailed, Kind: cliapp.KindReported, Message: failure}
	for _, p := range reply.Problems {
		fmt.Fprintln(a.Stderr, render.Clean(fmt.Sprintf("%s:%d:%d: %s", p.File, p.Line, p.Column, p.Message)))
		if !p.Denied {
			f.Exit = cliapp.ExitConfig
		}
	}
	switch effect := reply.RegionEffect; {
	case len(reply.Services) > 0:
		f.Exit, f.Message = cliapp.ExitFailed, "only the listed services were applied"
	case effect.GetApplied():
		f.Exit, f.Message = cliapp.ExitFailed, "only the regions were applied"
	case effect != nil:
		f.Exit = cliapp.ExitRefused
	}
	return f
}

// checkRestarted fails if a file names a variant whose rollout has failed. A return to stable that
// waits for its endpoints is no failure, because it completes by itself.
func checkRestarted(services []*donav1.ServiceChanges) error {
	for _, s := range services {
		if s.Blocked != "" && s.Blocked != "rollout_active" {
			return blockedError(s)
		}
	}
	return nil
}

func blockedError(s *donav1.ServiceChanges) error {
	return cliapp.Failf("ENDED", "%s: the desired variant is not being rolled out (%s)", s.Service, strings.ReplaceAll(s.Blocked, "_", " "))
}

// awaitVariants waits for every rollout, also after one has failed.
func awaitVariants(a *cliapp.App, c *cliapp.Conn, services []*donav1.ServiceChanges, watch WatchFunc) (first error) {
	for _, s := range services {
		var err error
		if s.Blocked != "" {
			err = blockedError(s)
		} else if s.RolloutId != "" {
			err = watch(a, c, s.Service, s.RolloutId, 0)
			a.Screen.Keep()
		}
		if c.Ctx.Err() != nil {
			return c.Ctx.Err()
		}
		if first != nil && err != nil {
			a.Note(render.Clean(err.Error()))
		}
		first = cmp.Or(first, err)
	}
	return first
}
