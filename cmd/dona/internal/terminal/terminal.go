// Package terminal detects a terminal and its size, and redraws blocks of lines in place.
// Packages cliapp and demo call it, and write plain lines if the output is a file or a pipe.
package terminal

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	// defaultWidth is assumed where a terminal does not tell its width.
	defaultWidth = 80

	// resizeInterval is how often the size is polled while a block is shown. Windows has no signal for it.
	resizeInterval = 200 * time.Millisecond

	eraseLine  = "\x1b[2K"
	eraseBelow = "\x1b[J"
	// eraseFromRow erases the cursor's row and all below. It starts in the second column, because tmux
	// copies the screen to its history when it is erased from the top left corner.
	eraseFromRow = "\x1b[C" + eraseBelow + "\r" + eraseLine
)

// size is that of a terminal. A dimension that it does not report is 0.
type size struct{ columns, rows int }

// blockRows is the height of the tallest block that can be redrawn. The cursor needs the row below it.
func (z size) blockRows() int {
	if z.rows == 0 {
		return math.MaxInt
	}
	return z.rows - 1
}

// A block is the text that a live screen replaces with the next one.
type block struct {
	lead, lines []string
	size        size     // of the terminal when it was drawn
	shown       []string // as written
	// scrolled is the top of earlier blocks, which a shrinking terminal has moved to its history.
	// It returns to the screen when the terminal grows.
	scrolled []string
}

// layout returns the complete block for a width.
func (b block) layout(columns int) []string {
	all := slices.Clone(b.lead)
	for _, line := range b.lines {
		all = append(all, Cut(line, columns-1))
	}
	return all
}

func (b block) isEmpty() bool { return len(b.lead)+len(b.lines) == 0 }

// Screen is an output and what it can do. It is safe for concurrent use.
type Screen struct {
	w     io.Writer
	file  *os.File // nil when the output is no file
	live  bool
	color bool

	mu     sync.Mutex
	block  block
	resize *time.Timer // nil unless a poll is pending
}

// New looks at w. Redrawing and colour need a terminal; colour is also left out
// when NO_COLOR is set to anything or TERM is "dumb", as getenv tells.
func New(w io.Writer, getenv func(string) string) *Screen {
	s := &Screen{w: w}
	if f, ok := w.(*os.File); ok {
		if _, isTerminal := querySize(f); isTerminal && getenv("TERM") != "dumb" {
			s.file, s.live = f, true
			s.color = getenv("NO_COLOR") == ""
		}
	}
	return s
}

// Live reports whether a block can be redrawn in place.
func (s *Screen) Live() bool { return s.live }

// Color reports whether colours may be used.
func (s *Screen) Color() bool { return s.color }

// Width is the number of columns, 0 when lines may have any length.
func (s *Screen) Width() int {
	if s.file == nil {
		return 0
	}
	return s.size().columns
}

func (s *Screen) size() size {
	z, _ := querySize(s.file) // zero after an error
	z.columns = cmp.Or(z.columns, defaultWidth)
	return z
}

// Draw writes the block. On a live screen it replaces the previous one, and is cut to the width
// and the height, because rows that have scrolled away cannot be replaced.
func (s *Screen) Draw(lines []string) error { return s.DrawWithLead(nil, lines) }

// DrawWithLead is Draw for a block that starts with lines that must stay complete, such as
// commands. The terminal wraps those itself, so that a copy of one has no line break.
func (s *Screen) DrawWithLead(lead, lines []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.live {
		return s.write(nil, slices.Concat(lead, lines), "")
	}
	s.block.lead, s.block.lines = slices.Clone(lead), slices.Clone(lines)
	return s.drawFitted()
}

func (s *Screen) drawFitted() error {
	if s.resize == nil && !s.block.isEmpty() {
		s.resize = time.AfterFunc(resizeInterval, s.pollSize)
	}
	z := s.size()
	return s.replace(fit(s.block.layout(z.columns), z.columns, z.blockRows()), z)
}

// pollSize redraws the block after a resize, because the next update can be far off.
func (s *Screen) pollSize() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resize = nil
	switch {
	case s.block.isEmpty():
	case s.size() == s.block.size:
		s.resize = time.AfterFunc(resizeInterval, s.pollSize)
	default:
		_ = s.drawFitted() // the next Draw reports a failure
	}
}

// replace writes lines in place of those that are shown.
func (s *Screen) replace(lines []string, z size) error {
	out := s.erase(z)
	s.block.shown, s.block.size = lines, z
	if len(lines) == 0 {
		return s.write(out, nil, "")
	}
	if len(out) == 0 {
		out = append(out, eraseBelow...)
	}
	return s.write(out, lines, eraseBelow)
}

// erase returns the sequence that removes the block. It assumes that a resized terminal has wrapped
// its lines again, as nearly all do.
func (s *Screen) erase(z size) []byte {
	b := &s.block
	if len(b.shown) == 0 {
		b.scrolled = nil
		return nil
	}
	rows := countRows(b.shown, z.columns)
	if z != b.size {
		all := slices.Concat(b.scrolled, b.shown)
		total := countRows(all, z.columns)
		rows = min(total, z.blockRows())
		b.scrolled = firstRows(all, z.columns, total-rows)
	}
	// Programs that read a recorded terminal find each redraw by a move up and eraseBelow. Once the
	// rows are blank, that pair gives tmux nothing to copy.
	return fmt.Appendf(nil, "\x1b[%[1]dA%[2]s\x1b[%[1]dB\x1b[%[1]dA%[3]s", rows, eraseFromRow, eraseBelow)
}

func (s *Screen) write(out []byte, lines []string, suffix string) error {
	for _, line := range lines {
		out = append(out, line+"\n"...)
	}
	_, err := s.w.Write(append(out, suffix...))
	return err
}

// Keep leaves the block on the screen, with the lines that did not fit its height. What comes next
// is written below it.
func (s *Screen) Keep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if complete := s.block.layout(s.block.size.columns); !slices.Equal(complete, s.block.shown) {
		z := s.size()
		_ = s.replace(s.block.layout(z.columns), z) // the next write reports a failure
	}
	s.block = block{}
}

// Above writes a line above the block that is on the screen. On a live screen
// the block is taken away: the next Draw shows it again, below the line.
func (s *Screen) Above(line string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []byte
	if s.live {
		out = s.erase(s.size())
	}
	s.block = block{}
	return s.write(out, []string{line}, "")
}
