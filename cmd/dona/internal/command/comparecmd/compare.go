// Package comparecmd implements dona compare, which runs the rehearsal on two URLs without a host.
// Package cli adds it to the command tree.
package comparecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/chromium"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	secretVariable = "DONA_LOGIN_SECRET"

	// The report has screenshots of the first reportPictures differing pages, and as many changed ones.
	reportPictures = 10
	pictureWidth   = 1280

	gcPercent       = 400
	softMemoryLimit = 160 << 20
	// progressInterval applies to output that is not a terminal.
	progressInterval = 10 * time.Second
)

type options struct {
	inspect                  *bool // nil = as in the file
	file, service            string
	paths, exclude, accepted []string
	site, explore            string
	program                  string
	noSandbox                bool
	pages                    uint32
	ignoreRobots             bool
	oldHeaders, newHeaders   []string
	report, markdown         string
	test                     string
	acceptedTests            []string
}

// Command returns dona compare.
func Command(a *cliapp.App) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "compare OLD_URL NEW_URL",
		Short: "Check whether a new version of a website or API is worse than the old one",
		Long: `Compare two versions of a site, and report the broken, removed, added and changed pages. Each version
is a URL, or a directory of built files. This is the rehearsal of a rollout, but requires no host,
proxy or setup. Changed text does not fail the command.

It reads each version's sitemap, and uses Chromium or Chrome if one is installed. Links can change
data, so it follows them only with --explore links or browser, or between two directories. It
sends only reads, apart from --test and the login of a service file's explore_login. The password
for that is in DONA_LOGIN_SECRET. For basic authentication, write https://USER:PASSWORD@HOST.

Exit codes: 0 no difference, 5 the versions differ, 11 nothing was compared, 1 no result.`,
		Example: `  dona compare localhost:3000 localhost:3001
  dona compare localhost:3000 localhost:3001 --test 'BASE_URL={url} pytest --junitxml={report}'
  dona compare old/dist new/dist --markdown summary.md
  dona compare https://example.com https://preview.example.com -f web.yaml --report report.html`,
		Args: cliapp.Args("OLD_URL", "NEW_URL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.checkTest(cmd.Flags().Changed("test")); err != nil {
				return err
			}
			return o.run(cmd.Context(), a, args[0], args[1])
		},
	}
	f := cmd.Flags()
	f.StringVarP(&o.file, "file", "f", "", "service `FILE` whose rollout section has paths, exclusions, accepted differences or a login")
	f.StringVar(&o.service, "service", "", "the service to use, if the file has several")
	f.StringArrayVar(&o.paths, "path", nil, "another page to compare; repeatable")
	f.StringSliceVar(&o.exclude, "exclude", nil, "paths that are never requested, including those below them")
	f.StringArrayVar(&o.accepted, "accept", nil, "an intended difference, such as not-found:/old; repeatable")
	f.StringVar(&o.test, "test", "", "shell `COMMAND` that tests {url} and writes JUnit XML to {report}; it runs against both versions, and may change their data")
	f.StringVar(&o.site, "site", "", "public `URL` that both versions are configured for; sets Host and X-Forwarded-Proto")
	f.StringVar(&o.explore, "explore", "", "browser or links, which follow links, or sitemap or none (default: the file's value, or the sitemap in a browser; browser for two directories)")
	f.StringVar(&o.program, "browser", "", "`PROGRAM` of Chromium or Chrome (default: the one that is installed)")
	f.BoolVar(&o.noSandbox, "no-sandbox", false, "run the browser with your rights and without its sandbox, as some containers require")
	f.StringVar(&o.report, "report", "", "write an HTML `FILE` with screenshots of the pages that differ or have changed")
	f.StringVar(&o.markdown, "markdown", "", "write the result as a Markdown `FILE`, for a pull request")
	f.Uint32Var(&o.pages, "pages", 0, "the `number` of pages that links and sitemaps may add (default: the file's value, or 500 if both versions are local, or 40)")
	cliapp.OptionalBool(f, &o.inspect, "inspect", "also fail if a JSON field is lost or has another type")
	f.BoolVar(&o.ignoreRobots, "ignore-robots", false, "ignore robots.txt and the nofollow of whole pages, as a staging site requires")
	f.StringArrayVar(&o.oldHeaders, "old-header", nil, "`'NAME: VALUE'` to send only to the old version, for a gateway in front of it; repeatable")
	f.StringArrayVar(&o.newHeaders, "new-header", nil, "`'NAME: VALUE'` to send only to the new version, such as a protected preview; repeatable")
	return cmd
}

func (o *options) run(ctx context.Context, a *cliapp.App, oldURL, newURL string) error {
	v, err := o.parseVersions(oldURL, newURL)
	if err != nil {
		return err
	}
	spec, err := o.settings(a)
	if err != nil {
		return err
	}
	env := o.environment(a, v)
	if spec.ExploreLogin != nil && env.Secret == "" {
		return cliapp.Configf("explore_login requires the password, or the value of the header, in %s", secretVariable)
	}
	if err := cmp.Or(checkReportPath("--report", o.report), checkReportPath("--markdown", o.markdown)); err != nil {
		return err
	}
	if err := cmp.Or(v.before.checkReachable(ctx, oldVersion), v.after.checkReachable(ctx, newVersion)); err != nil {
		return err
	}
	if spec.ExplorePages == 0 {
		env.CrawlTime = rehearsal.DefaultCrawlTime
	}
	if v.areLocal() {
		spec.ExplorePages = cmp.Or(spec.ExplorePages, explore.WholeSitePages)
	}
	in := rehearse.Input(spec, v.pages(spec.RehearsePaths), spec.Accept)
	in.SuccessStatuses, in.FailureStatuses = limits.HTTPStatuses(spec.SuccessStatuses), limits.HTTPStatuses(spec.FailureStatuses)
	in.LoginPaths = v.resolve(in.LoginPaths)
	if env.Browser, err = o.startBrowser(ctx, a, in); err != nil {
		return err
	}
	in.Explore = cmp.Or(in.Explore, v.defaultMode())
	method := in.Explore
	if env.Browser != nil {
		method = explore.Browser
		defer env.Browser.Close()
		env.Public = fetch.NewPublicTransport()
	}
	found, err := runRehearsal(ctx, a, env, in)
	if err != nil {
		return err
	}
	tests, err := o.runTests(ctx, a, v)
	if err != nil {
		return err
	}
	r := resultOf(v, method, found)
	r.addTests(tests)
	if err := r.print(a); err != nil {
		return err
	}
	return cmp.Or(r.writeReport(a, o.report, htmlText), r.writeReport(a, o.markdown, markdownText), r.exitError(a))
}

// environment returns the rehearsal's options, except for the browser.
func (o *options) environment(a *cliapp.App, v *versions) rehearsal.Options {
	env := rehearsal.Options{
		Transport: v, CanarySite: v.newSite, Secret: a.Getenv(secretVariable),
		BothVersions: true, Unpaced: v.areLocal(), Static: v.areDirectories(), IgnoreRobots: o.ignoreRobots || v.areDirectories(),
		StableFiles: v.before.files.paths(), CanaryFiles: v.after.files.paths(),
		PageKey:     v.pageKey,
		Credentials: append(v.before.credentials(), v.after.credentials()...),
	}
	if v.areLocal() && classify.IsLocal(v.first) {
		env.Local = v.transport
	}
	if o.report != "" {
		env.Pictures, env.PictureWidth = reportPictures, pictureWidth
	}
	return env
}

// defaultMode follows links only between directories, in which no request can change data.
func (v *versions) defaultMode() string {
	if v.areDirectories() {
		return explore.Links
	}
	return explore.Sitemap
}

// startBrowser returns nil if no browser is required or, by default, available.
func (o *options) startBrowser(ctx context.Context, a *cliapp.App, in *pluginv1.Rehearsal) (browser.Browser, error) {
	required := rehearse.RequiresBrowser(in) || o.program != ""
	if in.Explore != "" && !rehearse.RequiresBrowser(in) {
		return nil, nil
	}
	started, err := o.launch(ctx)
	if err == nil || ctx.Err() != nil {
		return started, err
	}
	remedy := "install Chromium or Chrome, or name one with --browser"
	if errors.Is(err, chromium.ErrNoSandbox) {
		remedy = "if you trust the pages, add --no-sandbox"
	}
	if required {
		return nil, cliapp.Failf("BROWSER", "%v; %s", err, remedy)
	}
	a.Warnf("%v, so the pages' scripts are not run; %s", err, remedy)
	return nil, nil
}

func (o *options) launch(ctx context.Context) (browser.Browser, error) {
	program, err := browser.Find()
	if o.program != "" {
		program, err = exec.LookPath(o.program)
	}
	if err != nil {
		return nil, err
	}
	if program, err = filepath.Abs(program); err != nil {
		return nil, err
	}
	if o.noSandbox {
		return chromium.LaunchWithoutSandbox(ctx, program)
	}
	return chromium.Launch(ctx, program)
}

// runRehearsal shows its progress on a terminal, and otherwise logs it now and then.
func runRehearsal(ctx context.Context, a *cliapp.App, env rehearsal.Options, in *pluginv1.Rehearsal) (found *report.Result, err error) {
	// A crawl makes much garbage and keeps little, so it collects less often, within a limit.
	defer debug.SetGCPercent(debug.SetGCPercent(gcPercent))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(softMemoryLimit))
	var label atomic.Pointer[string]
	label.Store(new("comparing"))
	logged := time.Now()
	env.Progress = func(done, total int) {
		label.Store(new(fmt.Sprintf("comparing: %d of %d known pages done", done, total)))
		if !a.ShowsBusy() && time.Since(logged) >= progressInterval {
			a.Note(*label.Load())
			logged = time.Now()
		}
	}
	env.Suspect = func(reason string) { a.NoteWhileBusy(render.Clean(reason) + "; checking whether that lasts") }
	req := &pluginv1.EvaluateRequest{
		StableVariant: oldVersion, StableAddresses: []string{oldVersion}, CanaryVariant: newVersion, CanaryAddresses: []string{newVersion},
		Rehearsal: in,
	}
	err = a.BusyFunc(func() string { return *label.Load() }, func() error {
		found = rehearsal.Run(ctx, env, req)
		return ctx.Err()
	})
	return found, err
}
