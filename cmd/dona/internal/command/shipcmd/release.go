package shipcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
)

// errorKind is the code of a failed step in JSON.
const errorKind = "SHIP"

// A release is one run of the command.
type release struct {
	options
	Borrowed
	siteHost
	ticket  ship.Ticket
	changes map[string]string // of --env-file

	lock     io.Closer    // nil unless it is held
	history  ship.History // as it was when the lock was taken
	name     string       // of the version
	standing ship.Standing
	apply    func() error // of --file; nil if there is nothing left to apply
	deadline time.Time    // of --max-wait; zero without it, and until the version has been started

	wasClosed bool     // the application returned 503 before this command changed anything
	wasLive   bool     // the version already served, and ran on this machine
	changed   bool     // this command has done more than to confirm that
	notLive   []string // variables
}

// result is the last line with --json. Scripts match its text from "service" to the end, so newer
// fields come first.
type result struct {
	Unchanged bool            `json:"unchanged,omitempty"`
	NotLive   []string        `json:"not_live,omitempty"`
	Summary   json.RawMessage `json:"summary,omitempty"`

	Service string   `json:"service"`
	Variant string   `json:"variant"`
	Result  string   `json:"result"`
	Pruned  []string `json:"pruned,omitempty"`
}

// interruptible returns a reader whose reads fail once ctx has ended, even if its source has stalled.
func interruptible(ctx context.Context, source io.Reader) io.Reader {
	reader, sink := io.Pipe()
	context.AfterFunc(ctx, func() { sink.CloseWithError(ctx.Err()) })
	go func() {
		_, err := io.Copy(sink, source)
		sink.CloseWithError(err)
	}()
	return reader
}

func (r *release) run(ctx context.Context, flags *pflag.FlagSet) (err error) {
	if r.envFile == stdin || r.serviceFile == stdin {
		r.app.Stdin = interruptible(ctx, r.app.Stdin)
	}
	if r.changes, err = r.readChanges(r.app); err != nil {
		return err
	}
	if r.site, err = ship.Open(ctx, "dona ship", r.service, r.note); err != nil {
		return cliapp.Configf("%v", err)
	}
	if err := r.checkSite(r.site, flags); err != nil {
		return err
	}
	if r.ticket, err = r.site.TakeTicket(ctx); err != nil {
		return failure(r.service, err)
	}
	r.wasClosed = !r.site.Joined() && r.site.IsClosed(ctx)
	r.selectHost()
	return r.app.WithHost(ctx, func(c *cliapp.Conn) error {
		r.conn = c
		move := r.goForward
		if r.back != "" {
			move = r.goBack
		}
		err := move(ctx)
		r.unlock()
		if err == nil {
			err = r.confirmLive(ctx)
		}
		pruned := r.prune(ctx)
		if err != nil {
			return failure(r.service, err)
		}
		return r.printResult(pruned)
	})
}

// confirmLive checks the parts of the site that the host does not know about.
func (r *release) confirmLive(ctx context.Context) error {
	if r.site.Joined() {
		return r.reportEdits(ctx)
	}
	if err := r.site.RememberStable(r.name); err != nil {
		r.app.Warnf("%v", err)
	}
	if err := r.checkProxy(ctx); err != nil {
		return err
	}
	if err := r.awaitWorkers(ctx); err != nil {
		return err
	}
	return r.reportEdits(ctx)
}

// checkProxy only warns with --skip-checks, because the script may have closed the site for the release.
func (r *release) checkProxy(ctx context.Context) error {
	err := r.site.CheckProxy(ctx, r.wasClosed)
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%s is the stable version, but %w; nothing was rolled back; see: systemctl status dona-proxy.socket dona-proxy %s", r.name, err, r.site.Unit(r.name))
	if r.skipChecks == "" || ctx.Err() != nil {
		return err
	}
	r.app.Warnf("%s", cliapp.OneLine(err))
	return nil
}

func (r *release) printResult(pruned []string) error {
	last := result{Service: r.service, Variant: r.name, Result: "serving", Pruned: pruned, Unchanged: r.wasLive && !r.changed, NotLive: r.notLive}
	switch {
	case last.Unchanged:
		r.note("nothing changed: " + r.name + " was already serving")
	case r.wasLive:
		r.note("no version was released: " + r.name + " was already serving")
	}
	if r.site.Joined() {
		last.Result = "started"
		return r.app.PrintResult(last, fmt.Sprintf("%s: %s has started; the verdict is on %s", r.service, r.name, r.site.Remote))
	}
	if r.app.JSON {
		last.Summary = r.latestSummary()
	}
	return r.app.PrintResult(last, r.service+": "+r.name+" is serving")
}

func (r *release) goForward(ctx context.Context) error {
	if err := r.install(ctx); err != nil {
		return err
	}
	if r.standing == ship.Rejected {
		return r.repeatVerdict(ctx)
	}
	if err := cmp.Or(r.warnAboutLostSettings(), r.warnAboutLostPaths()); err != nil {
		return err
	}
	steps := []func(context.Context) error{r.migrate, r.takePrecedence}
	if r.standing == ship.Serving { // another version could be promoted during the migration
		steps = []func(context.Context) error{r.noteIfLive, r.takePrecedence, r.abortOthers, r.migrate}
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	// The first version creates the service with its rollout settings, so the file follows it.
	if r.history.Stable != "" {
		if err := r.applyFile(); err != nil {
			return err
		}
		if err := r.declareNoFallback(); err != nil {
			return err
		}
	}
	if err := r.startAndWatch(ctx); err != nil {
		return err
	}
	if err := r.applyFile(); err != nil {
		return err
	}
	return r.stopFallbacks(ctx)
}

func (r *release) noteIfLive(ctx context.Context) (err error) {
	r.wasLive, err = r.site.IsUp(ctx, r.name)
	return err
}

func (r *release) migrate(ctx context.Context) error {
	const description = "run the --before command"
	if r.before == "" {
		return nil
	}
	r.note(description)
	ran, err := r.site.Migrate(ctx, r.name, r.before, r.quote)
	r.changed = r.changed || ran
	return failure(description, err)
}

// install names the version, and installs it unless it has been rejected. It takes the lock.
func (r *release) install(ctx context.Context) error {
	draft, err := r.site.NewDraft(ctx)
	if err != nil {
		return err
	}
	defer draft.Discard(ctx)
	if err := r.fetchFiles(ctx, draft); err != nil {
		return err
	}
	if err := r.takeLock(ctx); err != nil {
		return err
	}
	if err := r.site.AwaitMigration(ctx); err != nil {
		return err
	}
	if err := r.fetchImage(ctx, draft); err != nil {
		return err
	}
	if err := r.inherit(ctx, draft); err != nil {
		return err
	}
	if err := r.prepareFile(draft); err != nil {
		return err
	}
	if err := draft.Persist(ctx); err != nil {
		return failure("prepare the persistent paths", err)
	}
	if err := r.chooseTests(draft); err != nil {
		return failure("set the --test command", err)
	}
	draft.AppliesEdits = r.applyEdits
	name, standing, err := draft.ChooseName(ctx, r.variant, r.history)
	if err != nil {
		return err
	}
	r.name, r.standing = name, standing
	if standing == ship.Rejected {
		return nil
	}
	if err := r.checkLaterClaim(); err != nil {
		return err
	}
	return r.step("install "+r.site.Dir(name)+" ("+describe(draft)+")", func() error { return draft.Install(ctx, name) })
}

func (r *release) fetchFiles(ctx context.Context, draft *ship.Draft) error {
	switch r.source {
	case "":
		return nil
	case stdin:
		return r.step("unpack the archive", func() error { return draft.Unpack(ctx, r.app.Stdin) })
	}
	return r.step("copy "+r.source, func() error { return draft.Copy(ctx, r.source) })
}

func (r *release) fetchImage(ctx context.Context, draft *ship.Draft) error {
	if r.image == "" {
		return nil
	}
	if err := r.step("get the image "+r.image, func() error { return draft.UseImage(ctx, r.image, r.pull) }); err != nil {
		return err
	}
	if warning := draft.Image.PlatformWarning(); warning != "" {
		r.app.Warnf("%s", warning)
	}
	return nil
}

// inherit completes the draft from the stable version.
func (r *release) inherit(ctx context.Context, draft *ship.Draft) error {
	if err := r.readHistory(); err != nil {
		return err
	}
	stable := r.history.Stable
	if r.source+r.image == "" {
		if stable == "" {
			return errors.New("there is no stable version yet; specify a directory, - or --image")
		}
		if err := r.step("reuse the content of "+stable, func() error { return draft.Reuse(ctx, stable) }); err != nil {
			return err
		}
	}
	const description = "check the settings"
	r.note(description)
	if err := r.site.CheckSettings(stable); err != nil {
		return cliapp.Configf("%s: %v", description, err)
	}
	return failure(description, draft.Configure(ctx, stable, r.changes))
}

func describe(draft *ship.Draft) string {
	switch tree := draft.Tree; {
	case draft.Image != nil:
		return fmt.Sprintf("image %.12s", strings.TrimPrefix(draft.Image.ID, "sha256:"))
	case tree.Files == 1:
		return "1 file"
	case tree.Bytes < 1<<20:
		return fmt.Sprintf("%d files", tree.Files)
	default:
		return fmt.Sprintf("%d files, %.1f MiB", tree.Files, float64(tree.Bytes)/(1<<20))
	}
}

// prepareFile prefers the service file among the shipped files to one on this machine.
func (r *release) prepareFile(draft *ship.Draft) (err error) {
	path := r.serviceFile
	if path == "" {
		return nil
	}
	if r.source != "" && path != stdin && filepath.IsLocal(path) {
		shipped := filepath.Join(draft.Dir(), path)
		if _, err := os.Stat(shipped); err == nil {
			path = shipped
		}
	}
	r.apply, err = r.PrepareApply(r.app, r.conn, r.service, path, r.history.Stable != "")
	return err
}

func (r *release) applyFile() error {
	apply := r.apply
	if apply == nil {
		return nil
	}
	r.apply, r.changed = nil, true
	r.note("apply the service file")
	return apply()
}

// prune does not affect the result of the release.
func (r *release) prune(ctx context.Context) []string {
	if r.name == "" || ctx.Err() != nil {
		return nil
	}
	pruned, err := r.site.Prune(ctx, r.history)
	if err != nil {
		r.app.Warnf("cannot delete old versions: %s", cliapp.OneLine(err))
	}
	return pruned
}

func (r *release) takeLock(ctx context.Context) error {
	lock, err := r.site.Lock(ctx)
	if err == nil {
		r.lock = lock
	}
	return err
}

func (r *release) unlock() {
	if r.lock != nil {
		r.lock.Close()
		r.lock = nil
	}
}

// quote prints a line of the application's output.
func (r *release) quote(line string) {
	fmt.Fprintln(r.app.Stderr, "  | "+render.Clean(strings.ReplaceAll(line, "\t", "    ")))
}

// step announces do, and on a terminal shows how long it has been running.
func (r *release) step(description string, do func() error) error {
	r.note(description)
	return failure(description, r.app.Busy("working", do))
}

// failure gives an error an exit code, unless it has one or is nil.
func failure(operation string, err error) error {
	if _, complete := errors.AsType[*cliapp.Error](err); complete || err == nil {
		return err
	}
	return cliapp.Failf(errorKind, "%s: %s", operation, cliapp.OneLine(err))
}
