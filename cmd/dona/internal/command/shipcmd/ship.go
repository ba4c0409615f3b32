// Package shipcmd implements dona ship, which installs a version with package ship, and follows its
// release on the host. It also implements dona exec, which runs commands in such versions. Package cli
// adds both to the command tree.
package shipcmd

import (
	"cmp"
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	"github.com/dodona-project/dodona/cmd/dona/internal/testrun"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	stdin    = "-"
	previous = "(previous)" // the value of --back without a name
)

// Borrowed has the parts of other commands that dona ship uses.
type Borrowed struct {
	// Watch is dona rollout watch --variant.
	Watch func(ctx context.Context, a *cliapp.App, service, variant string, exitOnApproval bool, adaptSummary func(*donav1.RolloutStatus)) error
	// PrepareApply checks a service file, and returns the function that applies it.
	PrepareApply func(a *cliapp.App, c *cliapp.Conn, service, path string, exists bool) (apply func() error, err error)
}

type options struct {
	service, source, image string
	variant, back          string
	rolloutID              string
	envFile, serviceFile   string
	before, skipChecks     string
	test                   string
	pull, noFallback       bool
	exitOnApproval         bool
	applyEdits             bool
	maxWait                time.Duration
}

// Command returns dona ship.
func Command(a *cliapp.App, borrowed Borrowed) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "ship SERVICE [DIR]",
		Short: "Install a directory or an image on this server and release it; exit 0 if it serves",
		Long: `Install DIR, a tar archive from stdin (-) or --image as a version of a site, start it,
and wait for the verdict. With only --env-file or --apply-edits, the stable version's content is
used. Run it as root on a machine that dona setup has prepared.

The version is named after its content and settings, so you can repeat an interrupted
command. The last command wins over earlier ones that are still in progress. Old versions
that this command installed are deleted.

Exit codes: 0 it serves through the proxy, 1 it failed or was rolled back, 7 superseded,
8 approval required, 9 no host was available, 10 --max-wait expired.`,
		Example: `  dona ship web --image registry.example.com/web:latest
  tar -cC build . | ssh root@example.com dona ship web -
  dona ship web ./build --before 'python3 manage.py migrate'
  dona ship web ./build --test 'BASE_URL={url} pytest --junitxml={report}'
  dona ship web --env-file new.env
  dona ship web --back`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 2 {
				return cliapp.Usagef("unexpected argument %s; put quotes around a command or a reason, and two pairs of them over SSH", limits.Quote(args[2]))
			}
			if len(args) == 2 && args[1] == "" {
				return cliapp.Usagef("DIR must not be empty")
			}
			return cliapp.Args("SERVICE")(cmd, args[:min(1, len(args))])
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			o.service = args[0]
			switch {
			case len(args) == 1:
			case o.back == previous: // --back NAME
				o.back = args[1]
			default:
				o.source = args[1]
			}
			o.skipChecks = strings.Join(strings.Fields(o.skipChecks), " ")
			flags := cmd.Flags()
			if err := cmp.Or(o.checkValues(flags), o.checkCombination(flags), o.checkStdin(a)); err != nil {
				return err
			}
			r := &release{options: o, Borrowed: borrowed, siteHost: siteHost{app: a}}
			return r.run(cmd.Context(), flags)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.image, "image", "", "`REF` of the container image to release; requires dona setup --engine docker")
	f.BoolVar(&o.pull, "pull", true, "pull the image with root's registry login; with false, use the local one")
	f.StringVar(&o.envFile, "env-file", "", "`FILE` with NAME=VALUE lines to add to the stable version's own settings, or - for stdin")
	f.BoolVar(&o.applyEdits, "apply-edits", false, "release a new version if SERVICE.env or the flags of dona setup have changed since the stable version started")
	f.StringVar(&o.variant, "variant", "", "`NAME` of the version (default: derived from its content and settings)")
	f.StringVarP(&o.serviceFile, "file", "f", "", "service `FILE` to apply before the version starts: a path in the shipped files or on this machine, or - for stdin")
	f.StringVar(&o.before, "before", "", "shell `COMMAND` to run once before the version starts, such as a migration; the standby gets no request after the promotion")
	f.StringVar(&o.test, "test", "", "shell `COMMAND` that tests {url} and writes JUnit XML to {report}; it runs against both versions, with live data, before the first visitor")
	f.StringVar(&o.skipChecks, "skip-checks", "", "promote the version as soon as it is healthy, send the standby no further request, and record this `REASON`")
	f.BoolVar(&o.noFallback, "no-fallback", false, "after the promotion, send no request to any standby, and stop it")
	f.StringVar(&o.back, "back", "", "roll back to the version `NAME`, or without a name to the previous one, and start it if it has stopped")
	f.Lookup("back").NoOptDefVal = previous
	f.StringVar(&o.rolloutID, "rollout", "", "with --back, fail unless this is the `ID` of the service's newest rollout")
	f.BoolVar(&o.exitOnApproval, "exit-on-approval", false, "exit 8 when a step awaits approval")
	f.DurationVar(&o.maxWait, "max-wait", 0, "exit 10 if there is no result this long after the version's start; the release continues (default: no limit)")
	return cmd
}

// firstSet returns the first of the named flags that the command line has, or "".
func firstSet(flags *pflag.FlagSet, names ...string) string {
	if i := slices.IndexFunc(names, flags.Changed); i >= 0 {
		return "--" + names[i]
	}
	return ""
}

func (o *options) checkValues(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		if strings.TrimSpace(f.Value.String()) == "" { // usually an unset shell variable
			err = cliapp.Usagef("--%s must not be empty", f.Name)
		}
	})
	if err != nil {
		return err
	}
	if err := limits.OptionalName(o.variant); err != nil {
		return cliapp.Usagef("--variant %v", err)
	}
	if err := limits.OptionalName(o.back); err != nil && o.back != previous {
		return cliapp.Usagef("--back %v", err)
	}
	if err := limits.Text(o.skipChecks, limits.ReasonLen); err != nil {
		return cliapp.Usagef("--skip-checks %v", err)
	}
	if strings.HasPrefix(o.skipChecks, "-") {
		return cliapp.Usagef("--skip-checks requires a reason, got %s", limits.Quote(o.skipChecks))
	}
	if err := testrun.CheckCommand(o.test); err != nil && o.test != "" {
		return cliapp.Usagef("--test %v", err)
	}
	if o.maxWait < 0 {
		return cliapp.Usagef("--max-wait must not be negative, got %s", o.maxWait)
	}
	return nil
}

func (o *options) checkCombination(flags *pflag.FlagSet) error {
	remote := firstSet(flags, remoteFlags...)
	forward := firstSet(flags, "image", "env-file", "apply-edits", "variant", "file", "before", "test", "skip-checks", "no-fallback")
	switch {
	case remote != "":
		return cliapp.Usagef("%s does not apply to dona ship; run it on the server, as in: ssh root@SERVER dona ship", remote)
	case o.back != "" && o.source != "":
		return cliapp.Usagef("--back cannot be combined with a directory or an archive")
	case o.back != "" && forward != "":
		return cliapp.Usagef("--back cannot be combined with %s", forward)
	case o.test != "" && o.skipChecks != "":
		return cliapp.Usagef("--test cannot be combined with --skip-checks")
	case o.back == "" && o.rolloutID != "":
		return cliapp.Usagef("--rollout requires --back")
	case o.source != "" && o.image != "":
		return cliapp.Usagef("specify either --image or %s; over SSH, a command or a reason requires two pairs of quotes", limits.Quote(o.source))
	case o.source+o.image+o.envFile+o.back == "" && !o.applyEdits:
		return cliapp.Usagef("specify a directory, - for an archive on stdin, --image, --env-file or --back, or --apply-edits; see dona ship --help")
	case flags.Changed("pull") && o.image == "":
		return cliapp.Usagef("--pull requires --image")
	}
	return nil
}

func (o *options) checkStdin(a *cliapp.App) error {
	readers := slices.DeleteFunc([]string{o.source, o.envFile, o.serviceFile}, func(name string) bool { return name != stdin })
	if len(readers) > 1 {
		return cliapp.Usagef("only one of the archive, --env-file and --file can come from stdin")
	}
	if file, ok := a.Stdin.(*os.File); ok && o.source == stdin {
		if info, err := file.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			return cliapp.Usagef("stdin has no archive; run: tar -cC DIR . | dona ship %s -", o.service)
		}
	}
	return nil
}

// checkSite rejects the flags that do not suit the site or this machine.
func (o *options) checkSite(site *ship.Site, flags *pflag.FlagSet) error {
	hostFlag := firstSet(flags, "file", "skip-checks", "no-fallback", "exit-on-approval", "rollout")
	switch {
	case o.image != "" && site.Engine == "":
		return cliapp.Usagef("%s runs directories; to release images, first run: dona setup %[1]s --engine docker", o.service)
	case o.source != "" && site.Engine != "":
		return cliapp.Usagef("%s runs images, so specify --image; to release directories, first run: dona setup %[1]s --engine none", o.service)
	case !site.Joined():
	case hostFlag != "":
		return cliapp.Usagef("the host runs on %s; pass %s to dona ship there", site.Remote, hostFlag)
	case o.variant+o.back == "", o.back == previous:
		return cliapp.Usagef("an added machine requires --variant NAME or --back=NAME, with the name that the version has on %s", site.Remote)
	}
	return nil
}

// readChanges returns the variables of --env-file.
func (o *options) readChanges(a *cliapp.App) (map[string]string, error) {
	if o.envFile == "" {
		return nil, nil
	}
	text, err := a.ReadInput(o.envFile)
	if err != nil {
		return nil, cliapp.Configf("--env-file: %v", err)
	}
	changes, err := envflags.ParseDotenv(string(text))
	if err != nil {
		return nil, cliapp.Configf("--env-file %s: %v", o.envFile, err)
	}
	if len(changes) == 0 {
		return nil, cliapp.Configf("--env-file %s has no variables", o.envFile)
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if strings.Contains(changes[name], "${") {
			a.Warnf("the value of %s contains ${, which is not expanded", name)
		}
	}
	return changes, nil
}
