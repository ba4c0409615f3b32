// Package demo releases a small website with a real host, "dona proxy" and "dona run". The
// rehearsal stops a version with a broken page, visitors stop one that cannot save, and a good
// one is promoted. A plugin and the host are killed on the way. With Options.Plugin, a plugin
// that is copied into the running host decides two releases instead. With Options.Tour, the files
// tour*.go show the whole system with mTLS. "dona demo" and "dona tour" call Run, and
// "dona demo-service" calls Website.Serve, ServeInstance or Serve.
//
// Run fails if one of its claims was not observed. It leaves no process behind, even if
// interrupted, and keeps its files only after a failure, except for the tour's audit report.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
	"github.com/dodona-project/dodona/internal/process/spawn"
)

const (
	service = "checkout"
	// longest is when the demo gives up, whatever it waits for.
	longest = 5 * time.Minute
	// stopIn is how long a child may take to end when it is asked to.
	stopIn = 30 * time.Second
)

// Options says what to run.
type Options struct {
	Host    string           // path of dona-host
	Self    string           // path of this program, for the proxy and the versions
	Command string           // this program as the user typed it
	Screen  *terminal.Screen // where the story is told
	Environ []string         // for the children; DONA_ variables are left out
	UI      bool             // print the console's address and run until interrupted
	Plugin  bool             // play the plugin demo; Self must call ServePlugin
	Tour    bool             // play the tour; Self must call ServePlugin
	Gateway string           // path of proxy-gateway, for the tour
}

// ErrUnfulfilled says that something which the demo shows did not happen.
var ErrUnfulfilled = errors.New("one or more demo checks failed")

// Report is the summary of a demo that was played to its end.
type Report struct {
	OK      bool    `json:"ok"`
	Seconds float64 `json:"seconds"`
	Seen    []Claim `json:"seen"`
	Logs    string  `json:"logs,omitempty"` // directory that stays when something did not happen
	Page    string  `json:"page,omitempty"` // the auditor's page, after the tour
}

// Run plays the demo to its end. The error is ErrUnfulfilled, wrapped with the
// reasons, or that of ctx when it was interrupted; a report goes with none and with
// ErrUnfulfilled.
func Run(ctx context.Context, o Options) (*Report, error) {
	prefix, limit := "dona-demo-", longest
	if o.Tour {
		prefix, limit = "dona-tour-", longestTour
	}
	dir, err := tempDir(prefix)
	if err != nil {
		return nil, fmt.Errorf("demo: cannot create a temporary directory: %w", err)
	}
	whole, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
	defer cancel()

	environ := spawn.Environ(o.Environ, dir)
	if o.Tour {
		environ = isolate(environ, dir)
	}
	s := &stage{
		options: o, dir: dir, environ: environ,
		story: newStory(o.Screen),
		spawn: spawn.New(environ),
		seen:  newObserver(),
	}
	playErr := s.play(whole)
	if playErr != nil && ctx.Err() == nil && whole.Err() != nil {
		playErr = fmt.Errorf("%w: %w", context.Cause(whole), playErr)
	}
	if o.UI && playErr == nil && len(s.story.failed) == 0 {
		playErr = s.keepRunning(ctx)
	}
	left := s.end(ctx.Err() == nil && playErr == nil)
	if ctx.Err() != nil {
		if err := os.RemoveAll(dir); err != nil {
			left = append(left, err.Error())
		}
		for _, l := range left {
			s.story.tell("%s", l)
		}
		return nil, ctx.Err()
	}
	return s.conclude(playErr, left)
}

// tempDir creates a temporary directory, and returns a path that is valid in any working directory.
func tempDir(prefix string) (string, error) {
	parent, err := filepath.Abs(os.TempDir())
	if err != nil {
		return "", err
	}
	return os.MkdirTemp(parent, prefix)
}

// conclude adds the last claims, and returns the report.
func (s *stage) conclude(playErr error, left []string) (*Report, error) {
	if playErr != nil {
		s.story.check(Claim{false, playErr.Error()})
	}
	if len(left) == 0 {
		s.story.check(Claim{true, "all processes have exited"})
	}
	for _, l := range left {
		s.story.check(Claim{false, l})
	}
	if len(s.story.failed) == 0 {
		if err := os.RemoveAll(s.dir); err != nil {
			s.story.check(Claim{false, "cannot remove the temporary directory: " + err.Error()})
		}
	}
	report := &Report{OK: len(s.story.failed) == 0, Seconds: s.story.elapsed().Seconds(), Seen: s.story.claims, Page: s.page}
	if report.OK && s.options.Tour {
		s.story.line(fmt.Sprintf("\nFinished in %.0f s. Open the auditor's page in a browser:", report.Seconds))
		s.story.line("  " + render.Clean(s.page))
		return report, nil
	}
	if report.OK && s.options.Plugin {
		s.story.line(fmt.Sprintf("\nFinished in %.0f s. Next, write your own plugin, as PLUGINS.md shows:", report.Seconds))
		s.story.line("  " + render.Clean(s.options.Command) + " plugin new analysis my-check")
		return report, nil
	}
	if report.OK {
		s.story.line(fmt.Sprintf("\nFinished in %.0f s. Next, start two versions of your own application, and run:", report.Seconds))
		s.story.line("  " + render.Clean(s.options.Command) + " compare OLD_URL NEW_URL")
		return report, nil
	}
	s.story.line("\nThe logs are in " + s.dir)
	report.Logs = s.dir
	return report, fmt.Errorf("%w: %s", ErrUnfulfilled, strings.Join(s.story.failed, "; "))
}

// logFile opens a child's log for appending.
func (s *stage) logFile(name string) (io.WriteCloser, error) {
	return os.OpenFile(filepath.Join(s.dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
}
