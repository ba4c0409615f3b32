package cliapp

import (
	"fmt"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
)

const redrawInterval = 200 * time.Millisecond

// Busy runs do. On a terminal without --json it shows label and the elapsed time until do
// returns. do must not write to the screen.
func (a *App) Busy(label string, do func() error) error {
	return a.BusyFunc(func() string { return label }, do)
}

// BusyFunc is Busy with a label that changes. label runs concurrently with do.
func (a *App) BusyFunc(label func() string, do func() error) error {
	if a.JSON || !a.Screen.Live() {
		return do()
	}
	done := make(chan error, 1)
	go func() { done <- do() }()
	start := time.Now()
	show := func() {
		line := render.Clean(label())
		if s := time.Since(start) / time.Second; s > 0 {
			line += fmt.Sprintf(", %d s", s)
		}
		a.wrote = true
		_ = a.Screen.Draw([]string{line}) // progress is best effort
	}
	tick := time.NewTicker(redrawInterval)
	defer tick.Stop()
	for {
		show()
		select {
		case err := <-done:
			show()
			_ = a.Screen.Draw(nil)
			return err
		case <-tick.C:
		}
	}
}

// ProgressScreen returns the screen for a command that draws its own progress: stdout, or
// stderr with --json.
func (a *App) ProgressScreen() *terminal.Screen {
	if a.JSON {
		return terminal.New(a.Stderr, a.Getenv)
	}
	a.wrote = true
	return a.Screen
}
