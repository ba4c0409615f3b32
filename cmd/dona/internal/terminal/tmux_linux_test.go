package terminal_test

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const command = "dona rollout accept web --variant v2 --difference 'failure:POST /notes/new'"

// A pane is the only one of a private tmux server. The test draws on its terminal.
type pane struct {
	*terminal.Screen
	t   *testing.T
	env []string
	tty *os.File
}

func newPane(t *testing.T, columns, rows int) *pane {
	t.Helper()
	systest.Tool(t, "tmux")
	t.Parallel()
	sockets, err := os.MkdirTemp("/tmp", "tmux") // a longer path may not fit a socket address
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(sockets) })
	p := &pane{t: t, env: append(os.Environ(), "TMUX=", "TMUX_TMPDIR="+sockets)}
	name := p.tmux("new-session", "-d", "-P", "-F", "#{pane_tty}", "-x", strconv.Itoa(columns), "-y", strconv.Itoa(rows), "sleep", "600")
	t.Cleanup(func() { p.tmux("kill-server") })
	if p.tty, err = os.OpenFile(name, os.O_WRONLY|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	p.Screen = terminal.New(p.tty, func(string) string { return "" })
	t.Cleanup(func() {
		p.Keep()
		_ = p.tty.Close()
	})
	p.resize(columns, rows)
	return p
}

func (p *pane) tmux(args ...string) string {
	p.t.Helper()
	cmd := exec.Command("tmux", append([]string{"-L", "test", "-u", "-f", os.DevNull}, args...)...)
	cmd.Env = p.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.t.Fatalf("tmux %v: %v: %s", args, err, out)
	}
	return strings.TrimRight(string(out), "\n")
}

func (p *pane) resize(columns, rows int) {
	p.t.Helper()
	p.tmux("resize-window", "-x", strconv.Itoa(columns), "-y", strconv.Itoa(rows))
	systest.Eventually(p.t, func() error {
		width, height, err := term.GetSize(int(p.tty.Fd()))
		if width != columns || height != rows {
			return fmt.Errorf("the terminal has %dx%d cells", width, height)
		}
		return err
	})
}

// draw shows updates of a summary that has 12 lines. Its headline ends with the number of the update.
func (p *pane) draw(from, to int) {
	p.t.Helper()
	for update := from; update <= to; update++ {
		if err := p.DrawWithLead(summary(update), []string{"", "steps", "traffic", "checks", "errors"}); err != nil {
			p.t.Fatal(err)
		}
	}
}

func summary(update int) []string {
	return []string{fmt.Sprint("headline ", update), "", "evidence", "", "now", "", command}
}

func complete(update int) string {
	return strings.Join(summary(update), "\n") + "\n\nsteps\ntraffic\nchecks\nerrors"
}

func shortened(update int) string {
	return fmt.Sprintf("headline %d\nevidence\nnow\n%s\nsteps\n... 3 more lines in a taller window", update, command)
}

// expect waits for the text of the pane, with wrapped rows joined.
func (p *pane) expect(want string, options ...string) {
	p.t.Helper()
	systest.Eventually(p.t, func() error {
		if got := p.tmux(append([]string{"capture-pane", "-p", "-J"}, options...)...); got != want {
			return fmt.Errorf("the pane has:\n%s\nwant:\n%s", got, want)
		}
		return nil
	})
}

func (p *pane) expectWithHistory(want string) {
	p.t.Helper()
	p.expect(want, "-S", "-")
}

func TestABlockFitsALowPane(t *testing.T) {
	for name, earlier := range map[string]string{"on the top row": "", "on the last row": strings.Repeat("earlier\n", 12)} {
		t.Run(name, func(t *testing.T) {
			p := newPane(t, 60, 8)
			fmt.Fprint(p.tty, earlier)
			p.draw(1, 20)
			p.expectWithHistory(earlier + shortened(20))

			p.Keep()
			fmt.Fprintln(p.tty, "result")
			p.expectWithHistory(earlier + complete(20) + "\nresult")
		})
	}
}

func TestRedrawingOnTheTopRowAddsNoHistory(t *testing.T) {
	p := newPane(t, 80, 24)
	p.draw(1, 20)
	p.expectWithHistory(complete(20))
	if err := p.Draw(nil); err != nil {
		t.Fatal(err)
	}
	p.draw(21, 21)
	p.expectWithHistory(complete(21))
	if err := p.Above("note"); err != nil {
		t.Fatal(err)
	}
	p.expectWithHistory("note")
}

func TestABlockFollowsTheHeightWithoutAnUpdate(t *testing.T) {
	p := newPane(t, 60, 24)
	fmt.Fprintln(p.tty, "prompt")
	p.draw(1, 1)
	p.expect("prompt\n" + complete(1))
	for range 3 {
		p.resize(60, 8)
		p.expect(shortened(1))
		p.resize(60, 24)
		p.expectWithHistory("prompt\n" + complete(1))
	}
}

func TestABlockFollowsTheWidth(t *testing.T) {
	p := newPane(t, 80, 24)
	earlier := strings.Repeat("earlier\n", 30)
	fmt.Fprint(p.tty, earlier)
	for update, columns := range []int{80, 30, 100, 20, 75} {
		p.resize(columns, 24)
		p.draw(update, update)
		p.expectWithHistory(earlier + complete(update))
	}
}
