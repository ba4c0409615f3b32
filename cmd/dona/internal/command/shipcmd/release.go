package shipcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/ship"
)

// errorKind is the code of a failed step in JSON.
const errorKind = "SHIP"

// A release is one run of the command.
type release struct {
	options
	Borrowed
	app     *cliapp.App
	site    *ship.Site
	conn    *cliapp.Conn
	changes map[string]string // of --env-file

	lock     io.Closer    // nil unless it is held
	history  ship.History // as it was when the lock was taken
	name     string       // of the version
	standing ship.Standing
	apply    func() error // of --file; nil if there is nothing left to apply
}

// result is the last line with --json.
type result struct {
	Service string   `json:"service"`
	Variant string   `json:"variant"`
	Result  string   `json:"result"`
	Pruned  []string `json:"pruned,omitempty"`
}

func (r *release) run(ctx context.Context, flags *pflag.FlagSet) (err error) {
	if r.changes, err = r.readChanges(r.app); err != nil {
		return err
	}
	if r.site, err = ship.Open(ctx, r.service, r.note); err != nil {
		return cliapp.Configf("%v", err)
	}
	if err := r.checkSite(r.site, flags); err != nil {
		return err
	}
	r.selectHost()
	return r.app.WithHost(ctx, func(c *cliapp.Conn) error {
		r.conn = c
		perform := r.goForward
		if r.back != "" {
			perform = r.goBack
		}
		err := perform(ctx)
		r.unlock()
		pruned := r.prune(ctx)
		if err != nil {
			return failure(r.service, err)
		}
		if r.site.Joined() {
			line := fmt.Sprintf("%s: %s has started; the verdict is on %s", r.service, r.name, r.site.Remote)
			return r.app.PrintResult(result{r.service, r.name, "started", pruned}, line)
		}
		return r.app.PrintResult(result{r.service, r.name, "serving", pruned}, r.service+": "+r.name+" is serving")
	})
}

func (r *release) goForward(ctx context.Context) error {
	if err := r.install(ctx); err != nil {
		return err
	}
	if r.standing == ship.Rejected {
		return r.repeatVerdict(ctx)
	}
	if r.before != "" {
		const description = "run the --before command"
		r.note(description)
		if err := r.site.Migrate(ctx, r.name, r.before, r.quote); err != nil {
			return failure(description, err)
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
	if err := r.withinMaxWait(ctx, r.startAndWatch); err != nil {
		return err
	}
	if err := r.applyFile(); err != nil {
		return err
	}
	return r.stopFallbacks(ctx)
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
	name, standing, err := draft.ChooseName(ctx, r.variant, r.history)
	if err != nil {
		return err
	}
	r.name, r.standing = name, standing
	if standing == ship.Rejected {
		return nil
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
	return r.step("check the settings", func() error { return draft.Configure(ctx, stable, r.changes) })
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
	r.apply = nil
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

func (r *release) note(text string) { r.app.Note(render.Clean(text)) }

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
