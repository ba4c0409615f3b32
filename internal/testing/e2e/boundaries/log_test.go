//go:build linux

package boundaries

import (
	"fmt"
	"slices"
	"sync"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A route is who called whom. In the servers' log, the regions are the real ones.
type route struct{ caller, callerRegion, service, region string }

// A logLine is a call as the server that got it saw it.
type logLine struct {
	route
	origin  string // the region in which the order began
	variant string
	failed  bool
	preview bool
	stage   string
}

func (l logLine) leftTheEU() bool { return inEU(l.origin) && !inEU(l.region) }

// serverLog has the lines of all servers.
type serverLog struct {
	mu    sync.Mutex
	lines []logLine
	stage string
}

func (l *serverLog) begin(stage string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stage = stage
}

func (l *serverLog) add(line logLine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line.stage = l.stage
	l.lines = append(l.lines, line)
}

func (l *serverLog) all() []logLine {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.lines)
}

// since returns the lines from the nth on that match.
func (l *serverLog) since(n int, match func(logLine) bool) []logLine {
	return slices.DeleteFunc(l.all()[n:], func(line logLine) bool { return !match(line) })
}

func (l *serverLog) length() int { return len(l.all()) }

// expectNothingLeft covers the lines from the nth on.
func (s *shop) expectNothingLeft(n int) {
	s.Helper()
	if left := s.log.since(n, logLine.leftTheEU); len(left) > 0 {
		s.Fatalf("%d calls of EU orders left the EU; the first is %+v", len(left), left[0])
	}
}

// awaitServed waits until a variant has served a new call in a region, for orders from origin.
func (s *shop) awaitServed(origin, service, variant, region string) {
	s.Helper()
	from := s.log.length()
	systest.Until(s, fmt.Sprintf("%s %s in %s to serve orders from %s", service, variant, region, origin), func() bool {
		return len(s.log.since(from, func(l logLine) bool {
			instanceMatches := l.service == service && l.variant == variant && l.region == region
			return instanceMatches && l.origin == origin
		})) > 0
	})
}
