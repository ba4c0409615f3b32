//go:build linux

package soak

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

// A writer sends one write at a time, on one session or each on a new connection.
type writer struct {
	caller string
	pooled bool
}

func (w writer) String() string {
	if w.pooled {
		return w.caller + " (pooled)"
	}
	return w.caller
}

// A write's number is its index in the log.
type write struct {
	span
	writer   writer
	database string // that acknowledged it
	err      error
	receipts []receipt
}

type receipt struct {
	database string
	at       time.Duration
}

// primarySwitch spans the operator's command.
type primarySwitch struct {
	span
	target string
	fenced bool
}

// writeLog is what the applications, the databases and the operator saw. The history's lock guards it.
type writeLog struct {
	history  *history
	writes   []write
	switches []primarySwitch
	latest   map[writer]write // finished
}

func newWriteLog(h *history) *writeLog { return &writeLog{history: h, latest: map[writer]write{}} }

func (l *writeLog) send(w writer) (number int) {
	defer l.history.lock()()
	l.writes = append(l.writes, write{span: span{l.history.now(), forever}, writer: w})
	return len(l.writes) - 1
}

func (l *writeLog) receive(number int, database string) {
	defer l.history.lock()()
	l.writes[number].receipts = append(l.writes[number].receipts, receipt{database, l.history.now()})
}

func (l *writeLog) finish(number int, database string, err error) {
	defer l.history.lock()()
	w := &l.writes[number]
	w.end, w.database, w.err = l.history.now(), database, err
	if l.latest[w.writer].database != database {
		l.history.note("%s: %s", w.writer, w.result())
	}
	l.latest[w.writer] = *w
}

func (w write) result() string {
	if w.err != nil {
		return "fails: " + w.err.Error()
	}
	return "writes to " + w.database
}

func (l *writeLog) beginSwitch(target string) (end func(fenced bool)) {
	defer l.history.lock()()
	i := len(l.switches)
	l.switches = append(l.switches, primarySwitch{span: span{l.history.now(), forever}, target: target})
	return func(fenced bool) {
		defer l.history.lock()()
		l.switches[i].end, l.switches[i].fenced = l.history.now(), fenced
	}
}

// reached checks that a database has acknowledged the latest write of each of the callers' writers.
func (l *writeLog) reached(database string, callers []string, since time.Duration) error {
	defer l.history.lock()()
	for _, caller := range callers {
		for _, w := range []writer{{caller, false}, {caller, true}} {
			if last := l.latest[w]; last.start < since || last.database != database {
				return fmt.Errorf("%s %s", w, last.result())
			}
		}
	}
	return nil
}

// chosenSince reports whether a switch, from the one at an index on, may have made a receipt's database
// the primary. The index -1 stands for the first primary.
func (l *writeLog) chosenSince(index int, r receipt) bool {
	chooses := func(s primarySwitch) bool { return s.target == r.database && s.start <= r.at }
	return index < 0 && r.database == databases[0] || slices.ContainsFunc(l.switches[max(index, 0):], chooses)
}

// lastSwitch returns the index of the last switch that matches, or -1.
func (l *writeLog) lastSwitch(matches func(primarySwitch) bool) int {
	for i, s := range slices.Backward(l.switches) {
		if matches(s) {
			return i
		}
	}
	return -1
}

// judge requires that recording has stopped.
func (l *writeLog) judge() verdict {
	defer l.history.lock()()
	v := verdict{began: l.history.began, violations: slices.Clone(l.history.violations), requests: len(l.writes)}
	followed := map[writer]int{} // the number of switches up to the last one that it has followed
	for _, w := range l.writes {
		violate := func(guarantee, format string, args ...any) {
			v.violations = append(v.violations, violation{w.start, guarantee, w.writer.String() + " " + fmt.Sprintf(format, args...)})
		}
		fence := l.lastSwitch(func(s primarySwitch) bool { return s.fenced && s.end < w.start })
		for _, r := range w.receipts {
			switch {
			case !l.chosenSince(fence, r) && fence >= 0:
				violate(safety, "wrote to %s after the fenced switch to %s", r.database, l.switches[fence].target)
			case !l.chosenSince(followed[w.writer]-1, r):
				violate(safety, "moved to %s, which no operator had chosen since", r.database)
			}
			chosen := l.lastSwitch(func(s primarySwitch) bool { return s.target == r.database && s.start <= r.at })
			followed[w.writer] = max(followed[w.writer], chosen+1)
		}
		if len(w.receipts) > 1 || w.err == nil && len(w.receipts) == 0 {
			violate(safety, "sent a write that arrived %d times", len(w.receipts))
		}
		starved := timedOut(w.err) && l.history.down(observer, w.span)
		if starved || l.history.down(w.writer.caller, w.span) {
			continue
		}
		v.judged++
		if w.err != nil {
			violate(availability, "failed to write, although it and its primary were running")
		}
	}
	return v
}

func (l *writeLog) String() string {
	defer l.history.lock()()
	var text strings.Builder
	for number, w := range l.writes {
		fmt.Fprintf(&text, "%s  %d: %s %s; received: %v\n", l.history.clock(w.start), number, w.writer, w.result(), w.receipts)
	}
	return text.String()
}

func TestWriteVerdicts(t *testing.T) {
	// One write each second. The switch from db-1 to db-2 lasts from 1.2 s to 2.5 s.
	for name, c := range map[string]struct {
		fenced, excused bool
		databases       []string // empty = it fails
		want            string
	}{
		"late, but before the fence":   {fenced: true, databases: []string{"db-1", "db-1", "db-1", "db-2"}},
		"after the fence":              {fenced: true, databases: []string{"db-1", "db-1", "db-1", "db-1"}, want: "after the fenced switch"},
		"late without a fence":         {databases: []string{"db-1", "db-1", "db-1", "db-1"}},
		"back without a fence":         {databases: []string{"db-1", "db-1", "db-2", "db-1"}, want: "moved to db-1"},
		"before the switch":            {databases: []string{"db-2"}, want: "moved to db-2"},
		"failure":                      {databases: []string{"db-1", ""}, want: "failed to write"},
		"failure of an excused caller": {excused: true, databases: []string{"db-1", ""}},
	} {
		t.Run(name, func(t *testing.T) {
			l := newWriteLog(newHistory(scenario{}))
			l.switches = []primarySwitch{{span{1200 * time.Millisecond, 2500 * time.Millisecond}, "db-2", c.fenced}}
			if c.excused {
				l.history.outage("shop")
			}
			for i, database := range c.databases {
				at := time.Duration(i) * time.Second
				w := write{span: span{at, at + 100*time.Millisecond}, writer: writer{caller: "shop"}, err: io.EOF}
				if database != "" {
					w.err, w.receipts = nil, []receipt{{database, at}}
				}
				l.writes = append(l.writes, w)
			}
			violations := l.judge().violations
			if got := fmt.Sprint(violations); !strings.Contains(got, c.want) || c.want == "" && len(violations) > 0 {
				t.Errorf("got %s, want %q", got, c.want)
			}
		})
	}
}
