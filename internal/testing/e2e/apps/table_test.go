//go:build linux

package apps

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
)

// A result is the outcome of one release.
type result struct {
	verdict, reason      string
	elapsed              time.Duration
	harmed               int // visitors' requests that reached a broken version
	visits, failedVisits int
	excuse               string // why the verdict may be wrong
	byRehearsal          bool   // the rehearsal found a difference
	missed               bool   // the verdict is wrong
}

// A table collects the results of concurrent releases.
type table struct {
	mu   sync.Mutex
	rows []string
}

func (t *table) add(app, release string, r result, failed bool) {
	if r.excuse != "" {
		release += " (" + r.excuse + ")"
	}
	test := "ok"
	if r.missed {
		test = "known miss"
	}
	if failed {
		test = "FAIL"
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rows = append(t.rows, fmt.Sprintf("%s\t%s\t%s\t%.0f\t%d\t%d of %d\t%s\t%s\n",
		app, release, r.verdict, r.elapsed.Seconds(), r.harmed, r.failedVisits, r.visits, test, r.reason))
}

func (t *table) print(w io.Writer) error {
	const header = "APPLICATION\tRELEASE\tVERDICT\tSECONDS\tHARMED\tFAILED VISITS\tTEST\tREASON\n"
	t.mu.Lock()
	defer t.mu.Unlock()
	slices.Sort(t.rows)
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if _, err := io.WriteString(columns, header+strings.Join(t.rows, "")); err != nil {
		return err
	}
	return columns.Flush()
}
