package demo

import (
	"fmt"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
)

// story prints the demo's progress, and collects the claims that it has printed.
type story struct {
	style  render.Style
	began  time.Time
	screen *terminal.Screen

	claims []Claim
	failed []string // the texts of the false claims
}

func newStory(screen *terminal.Screen) *story {
	return &story{style: render.Style{Color: screen.Color()}, began: time.Now(), screen: screen}
}

func (s *story) elapsed() time.Duration { return time.Since(s.began) }

// line ignores write errors, because the demo must still stop its processes.
func (s *story) line(text string) { _ = s.screen.Above(text) }

func (s *story) chapter(title string) { s.line("\n" + s.style.Bold(title)) }

// tell prints an event with the time since the start.
func (s *story) tell(format string, args ...any) {
	stamp := s.style.Dim(fmt.Sprintf("%4.0f s", s.elapsed().Seconds()))
	s.line(stamp + "  " + render.Clean(fmt.Sprintf(format, args...)))
}

// quote prints the host's whole reason, with line breaks between its clauses if it is long.
func (s *story) quote(reason string) {
	const width = 100
	lines := []string{"verdict: "}
	for i, clause := range strings.SplitAfter(reason, "; ") {
		if i > 0 && len(lines[len(lines)-1])+len(clause) > width {
			lines = append(lines, "")
		}
		lines[len(lines)-1] += clause
	}
	s.tell("%s", strings.TrimSpace(lines[0]))
	for _, text := range lines[1:] {
		s.line("        " + render.Clean(strings.TrimSpace(text)))
	}
}

// check prints a claim and adds it to the report.
func (s *story) check(c Claim) {
	mark := s.style.Good("    ok")
	if !c.OK {
		mark = s.style.Bad("FAILED")
		s.failed = append(s.failed, c.Text)
	}
	s.claims = append(s.claims, c)
	s.line(mark + "  " + render.Clean(c.Text))
}
