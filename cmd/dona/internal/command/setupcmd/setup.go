// Package setupcmd implements dona setup, which configures and runs package setup. Package cli
// adds it to the command tree.
package setupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/sitefile"
	"github.com/dodona-project/dodona/internal/spec/explore"
)

const maxInvitation = 1 << 20

type options struct {
	setup.Request
	join    string
	workers []string
	browser bool
	dryRun  bool
}

// Command returns dona setup.
func Command(a *cliapp.App) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "setup SERVICE [flags] [-- COMMAND...]",
		Short: "Prepare this machine to serve websites with HTTPS and canary releases",
		Long: `Prepare a systemd machine that has the dodona package: a host with mTLS, a proxy with
automatic HTTPS, and the user, identity and unit of the application. Run it as root.

COMMAND (default ./start) runs in /srv/SERVICE/VARIANT. Its port is in $PORT, and replaces
{port} in the arguments. With --domain, you accept the terms of service of the CA.

With --engine docker, each version is an image, and COMMAND replaces the image's command.

You can repeat the command, which remembers its settings. Your own settings in /etc/dona
override them. With another SERVICE and --domain, it adds a site behind the same proxy.`,
		Example: `  dona setup web --domain example.com --health /up -- gunicorn --threads 8 -b '127.0.0.1:{port}' app:app
  dona setup web --domain example.com --health /up --engine docker
  dona setup web --persist uploads --worker 'queue=python3 manage.py work'
  dona setup web --advertise 10.0.0.1 --invite
  dona setup web --join INVITATION --start v2 -- gunicorn --threads 8 -b '10.0.0.2:{port}' app:app
  dona setup blog --domain blog.example.com -- ./serve
  dona setup blog --remove`,
		Args: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); dash >= 0 {
				args = args[:dash]
			}
			if len(args) > 1 {
				return cliapp.Usagef("unexpected argument %q; put -- before the command, and = before the value of --access-log", args[1])
			}
			return cliapp.Args("SERVICE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Service, o.Command = args[0], args[1:]
			if err := o.complete(cmd.Flags(), a.Stdin); err != nil {
				return cliapp.Usagef("%v", err)
			}
			return o.run(cmd.Context(), a)
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&o.Domains, "domain", nil, "DNS name to serve on ports 443 and 80; repeatable")
	f.StringVar(&o.Listen, "listen", "", "serve plain HTTP on this IP:PORT instead, behind another web server")
	f.StringVar(&o.Health, "health", "", "path of the application that must return 2xx or 3xx, or none (default: TCP connect)")
	f.BoolVar(&o.browser, "browser", false, "follow the links of each new version, and open its pages in Chromium, which you must install first; exclude links that change data")
	f.StringVar(&o.Engine, "engine", "", "docker runs the images that dona ship installs, and none runs directories (default: none)")
	f.StringVar(&o.Port, "port", "", "HTTP port inside the container, or none (default: the only one that the image exposes)")
	f.StringArrayVar(&o.Persist, "persist", nil, "`PATH` of a directory in the application that is writable and shared by its versions, or none; repeatable")
	f.StringArrayVar(&o.Unpersist, "unpersist", nil, "persistent `PATH` that new versions no longer get; its data stays on the disk; repeatable")
	f.StringArrayVar(&o.workers, "worker", nil, "`NAME=COMMAND` of a process that always runs the stable version, or none; repeatable")
	f.DurationVar(&o.WorkerStopTimeout, "worker-stop-timeout", 0, "time that a worker has to finish its job after SIGTERM (default: 2m)")
	f.StringVar(&o.ACMEURL, "acme-url", "", "ACME directory of the CA (default: Let's Encrypt)")
	f.StringVar(&o.ACMEEmail, "acme-email", "", "contact address for the CA, or none")
	f.BoolVar(&o.AccessLog, "access-log", false, "log every request to the journal of dona-proxy")
	f.StringSliceVar(&o.TrustedProxies, "trusted-proxy", nil, "IP addresses or CIDR ranges of a CDN or load balancer whose X-Forwarded-* headers are kept, or none")
	f.StringVar(&o.Advertise, "advertise", "", "IP address or DNS name at which other machines reach this one; makes the host listen on all addresses")
	f.BoolVar(&o.Invite, "invite", false, "print the command that joins one more machine")
	f.StringVar(&o.join, "join", "", "invitation from the first machine, or - to read it from stdin")
	f.StringVar(&o.Start, "start", "", "also start this variant, which must be in /srv/SERVICE/VARIANT")
	f.BoolVar(&o.Remove, "remove", false, "stop the site and remove its units; its files, data and user are kept")
	f.BoolVar(&o.dryRun, "dry-run", false, "print the plan and change nothing")
	return cmd
}

func (o *options) complete(flags *pflag.FlagSet, stdin io.Reader) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		if value := f.Value.String(); value == "" || value == "[]" { // usually an unset shell variable
			err = fmt.Errorf("--%s must not be empty", f.Name)
			if slices.Contains([]string{"health", "acme-email", "trusted-proxy", "engine", "port", "persist", "worker"}, f.Name) {
				err = fmt.Errorf("%w; to clear it, specify none", err)
			}
		} else if f.Name == "host" || f.Name == "identity" {
			err = fmt.Errorf("--%s does not apply to dona setup; use --join for the host of another machine", f.Name)
		}
	})
	if err != nil {
		return err
	}
	o.Advertise, o.SetsAccessLog = strings.ToLower(o.Advertise), flags.Changed("access-log")
	if err := o.completeApplication(flags); err != nil {
		return err
	}
	switch {
	case o.browser:
		o.Explore = explore.Browser
	case flags.Changed("browser"):
		o.Explore = explore.Sitemap
	}
	for i, text := range o.TrustedProxies {
		o.TrustedProxies[i] = strings.TrimSpace(text)
	}
	for i, domain := range o.Domains {
		if o.Domains[i], err = sitefile.Domain(domain); err != nil {
			return fmt.Errorf("--domain %w", err)
		}
	}
	if o.join == "-" {
		text, err := io.ReadAll(io.LimitReader(stdin, maxInvitation))
		if err != nil {
			return err
		}
		o.join = string(text)
	}
	if flags.Changed("join") {
		if o.Join, err = setup.ParseInvitation(o.join); err != nil {
			return err
		}
	}
	return o.Validate()
}

func (o *options) completeApplication(flags *pflag.FlagSet) (err error) {
	o.SetsPersist, o.SetsWorkers = flags.Changed("persist"), flags.Changed("worker")
	if flags.Changed("worker-stop-timeout") && o.WorkerStopTimeout <= 0 {
		return fmt.Errorf("--worker-stop-timeout must be positive, got %s", o.WorkerStopTimeout)
	}
	if o.Persist, err = setup.ParsePersist(o.Persist); err != nil {
		return err
	}
	if o.Unpersist, err = setup.ParseUnpersist(o.Unpersist, o.Persist); err != nil {
		return err
	}
	o.Workers, err = setup.ParseWorkers(o.workers)
	return err
}

// result is the output with --json.
type result struct {
	Notices    []string `json:"notices,omitempty"`
	Steps      []string `json:"steps"`
	Warnings   []string `json:"warnings,omitempty"`
	Invitation string   `json:"invitation,omitempty"`
}

func (o *options) run(ctx context.Context, a *cliapp.App) error {
	machine, lock, err := setup.Open()
	if err != nil {
		return cliapp.Configf("%v", err)
	}
	defer lock.Close()
	plan, err := setup.NewPlan(ctx, machine, o.Request)
	if errors.Is(err, setup.ErrIncomplete) {
		return cliapp.Usagef("%v", err)
	} else if err != nil {
		return cliapp.Failf("SETUP", "nothing was changed: %s", cliapp.OneLine(err))
	}
	defer func() { // last, where they are noticed
		for _, warning := range plan.Warnings {
			a.Warnf("%s", warning)
		}
	}()
	for _, notice := range plan.Notices {
		a.Note(notice)
	}
	r := result{Notices: plan.Notices}
	for _, step := range plan.Steps {
		r.Steps = append(r.Steps, step.Description)
	}
	checkPorts := func() {
		if !o.Remove {
			plan.WarnAboutOpenPorts()
		}
		r.Warnings = plan.Warnings
	}
	if o.dryRun {
		checkPorts()
		return a.PrintResult(r, r.Steps...)
	}
	for _, step := range plan.Steps {
		a.Note(step.Description)
		if err := step.Do(ctx); err != nil {
			a.Note("this step failed; you can repeat the command once you have fixed the cause")
			return cliapp.Failf("SETUP", "%s: %s", step.Description, cliapp.OneLine(err))
		}
	}
	checkPorts() // after the steps, which can start a version
	if o.Remove {
		return a.PrintResult(r, fmt.Sprintf(removedText, o.Service))
	}
	for _, note := range plan.Notes() {
		a.Note(note)
	}
	if err := o.printResult(ctx, a, plan, r); err != nil || !plan.Unmet {
		return err
	}
	return a.FailAfterResultf("SETUP", "all steps are done, but some settings do not apply; see the warnings")
}

func (o *options) printResult(ctx context.Context, a *cliapp.App, plan *setup.Plan, r result) (err error) {
	if !o.Invite {
		return a.PrintResult(r, nextSteps(plan.Settings))
	}
	if r.Invitation, err = plan.Invite(ctx); err != nil {
		return cliapp.Failf("SETUP", "create the invitation: %v", err)
	}
	if plan.Settings.Engine != "" {
		return a.PrintResult(r, fmt.Sprintf(imageInvitationText, o.Service, r.Invitation))
	}
	return a.PrintResult(r, fmt.Sprintf(invitationText, o.Service, r.Invitation))
}

const invitationText = `
On the new machine, install the package, copy the current version to /srv/%[1]s/VERSION, and run
this within an hour. The invitation is secret, and works once.

  dona setup %[1]s --start VERSION --join %[2]s

If you have edited /etc/dona/%[1]s.env, omit --start, and repeat those edits there first.`

const imageInvitationText = `
On the new machine, install the package and Docker, and run this within an hour. The invitation is
secret, and works once.

  dona setup %[1]s --join %[2]s

Repeat your edits of /etc/dona/%[1]s.env there, and start the current version with dona ship --variant.`

const removedText = `
%[1]s is removed from this machine. Its user, /srv/%[1]s, /var/lib/%[1]s and /etc/dona/%[1]s.env are kept.
To serve it again, run dona setup %[1]s, and start its last version.
Once no machine runs it, dona service delete %[1]s deletes its rollouts and flags.`

const readyText = `
This machine is ready to serve %s.
`

const manualText = `
To release a version, copy it to /srv/%[1]s/VERSION, and run:
  systemctl enable --now %[1]s@VERSION`

const hostText = `
%[4]s
To add a machine:
  dona setup %[1]s --advertise %[2]s --invite

To release from CI, run the release commands over SSH. After --advertise, CI can also watch with:
  DONA_HOST       %[3]s
  DONA_CA_FILE    a copy of ` + setup.OperatorLink + `/bundle.pem
  DONA_API_TOKEN  the output of: dona token create ci --role deployer --service %[1]s --ttl 90d

The guide is in /usr/share/doc/dodona/docs/deploy/server.md.`

const browserText = `
To follow each version's links in a browser before visitors do, install chromium-headless-shell, and run:
  dona setup %s --browser
`

func releaseSteps(s setup.Settings) string {
	ship, manual := "\n  dona ship "+s.Service, fmt.Sprintf(manualText, s.Service)
	if s.Joined() {
		ship += " --variant VERSION"
	} else {
		manual += "\n  dona rollout watch " + s.Service + " --variant VERSION"
	}
	if s.Engine != "" {
		return "\nTo release an image, run:" + ship + " --image IMAGE"
	}
	return manual + "\n\nOr do all of that with one command:" + ship + " DIRECTORY"
}

func nextSteps(s setup.Settings) string {
	if s.Joined() {
		return fmt.Sprintf(readyText, s.Service+" through "+s.Remote) + releaseSteps(s)
	}
	site, address := "http://"+s.Listen, cmp.Or(s.Advertise, "ADDRESS")
	switch {
	case s.Listen == "":
		site = "https://" + s.Domains[0]
	case len(s.Domains) > 0:
		site = s.Domains[0] + " on " + site
	}
	text := fmt.Sprintf(readyText, site) + releaseSteps(s)
	advice := ""
	if s.Explore != explore.Browser {
		advice = fmt.Sprintf(browserText, s.Service)
	}
	return text + fmt.Sprintf(hostText, s.Service, address, net.JoinHostPort(address, setup.APIPort), advice)
}
