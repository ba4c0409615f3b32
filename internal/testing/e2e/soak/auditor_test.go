//go:build linux

package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// pageInterval is the pause between the fetches during faults.
const pageInterval = 8 * time.Second

// An auditor fetches and verifies the pages of consecutive periods. It is safe for concurrent use.
type auditor struct {
	d       *deployment
	fetches atomic.Int64

	mu     sync.Mutex
	starts []int64 // of the periods, in Unix seconds
	pages  []page
}

func (a *auditor) lock() (unlock func()) {
	a.mu.Lock()
	return a.mu.Unlock
}

// beginPeriod begins a period after a quiet second. If no call is made from the last fetch until it
// returns, no row has calls of two periods.
func (a *auditor) beginPeriod() {
	start := time.Now().Unix() + 2
	time.Sleep(time.Until(time.Unix(start, 0)))
	defer a.lock()()
	a.starts = append(a.starts, start)
}

func (a *auditor) periodStarts() []int64 {
	defer a.lock()()
	return slices.Clone(a.starts)
}

// fetch verifies the page for the time between two Unix seconds, of which 0 is unbounded.
func (a *auditor) fetch(from, to int64) (page, error) {
	d := a.d
	dir := fmt.Sprint("page-", a.fetches.Add(1))
	defer func() { _ = os.RemoveAll(d.Path(dir)) }()
	command := "attest fetch --all --out " + dir
	if from != 0 {
		command += fmt.Sprint(" --from ", from)
	}
	if to != 0 {
		command += fmt.Sprint(" --to ", to)
	}
	start := d.history.now()
	if _, err := d.Dona(command); err != nil {
		return page{}, err
	}
	fetched := span{start, d.history.now()}
	key := filepath.Join(d.Hosts[0].DataDir, "attestation.pem")
	out, exit := d.Run(d.Program("dona"), "attest", "verify", dir, "--key", key, "--no-memory", "--json") // 5 for a crossing
	p, err := parsePage(out, d.history.created)
	if err != nil {
		return page{}, errors.Join(err, exit)
	}
	p.fetched, p.file = fetched, dir+".json"
	d.history.event("PAGE  %s from %s: %s, complete: %t", p.file, d.history.clock(p.period.start), p.Verdict, p.Complete)
	defer a.lock()()
	a.pages = append(a.pages, p)
	return p, os.WriteFile(d.Path(p.file), out, 0o600)
}

func parsePage(text []byte, origin time.Time) (page, error) {
	type unixSpan struct {
		FromMS int64 `json:"from_ms"`
		ToMS   int64 `json:"to_ms"`
	}
	var parsed struct {
		page
		unixSpan
		Counted unixSpan
	}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return page{}, err
	}
	if parsed.Verdict == "" {
		return page{}, errors.New("the verifier gave no verdict")
	}
	relative := func(s unixSpan) span {
		return span{time.UnixMilli(s.FromMS).Sub(origin), time.UnixMilli(s.ToMS).Sub(origin)}
	}
	p := parsed.page
	p.period, p.counted = relative(parsed.unixSpan), relative(parsed.unixSpan)
	if parsed.Counted.ToMS != 0 {
		counted := relative(parsed.Counted)
		p.counted = span{min(p.period.start, counted.start), max(p.period.end, counted.end)}
	}
	return p, nil
}

// fetchCurrent fetches the latest period so far, or the default period before the first.
func (a *auditor) fetchCurrent() (page, error) {
	starts := append([]int64{0}, a.periodStarts()...)
	return a.fetch(starts[len(starts)-1], 0)
}

// keepFetching fetches pages during the faults, which may make a fetch fail.
func (a *auditor) keepFetching(ctx context.Context) {
	for backoff.Sleep(ctx, pageInterval) == nil {
		if _, err := a.fetchCurrent(); err != nil {
			a.d.history.event("PAGE  none: %v", err)
		}
	}
}

// endPeriod fetches the latest period until it has one of the verdicts, or any if there are none.
// No call may be in flight.
func (a *auditor) endPeriod(verdicts ...string) {
	time.Sleep(recordingDelay)
	a.d.await("the period has its page", func() error {
		p, err := a.fetchCurrent()
		unexpected := len(verdicts) > 0 && !slices.Contains(verdicts, p.Verdict)
		if err == nil && unexpected {
			return fmt.Errorf("%s is %s, want %s: %s", p.file, p.Verdict, verdicts, p.Conclusion)
		}
		return err
	})
}

// fetchAgain fetches every period once more, and then the whole run.
func (a *auditor) fetchAgain() {
	starts := a.periodStarts()
	fetch := func(from, to int64) {
		a.d.await("a period was fetched again", func() error {
			_, err := a.fetch(from, to)
			return err
		})
	}
	for i := 1; i < len(starts); i++ {
		fetch(starts[i-1], starts[i]-1)
	}
	fetch(starts[0], 0)
}

// judge requires that fetching and recording have stopped.
func (a *auditor) judge(calls servedCalls) []violation {
	violations, tally := judgePages(a.pages, calls)
	fmt.Printf("seed %d: of %d pages for %d periods, %d were green and %d complete, %d of those with an exact total; calls left in the period of %d\n",
		a.d.scenario.seed, tally.pages, len(a.starts), tally.green, tally.complete, tally.exact, tally.withLeak)
	return violations
}

// unknownToHosts is the prefix for the outages of a caller that has started without hosts.
const unknownToHosts = "unknown to the hosts: "

// knownAt returns when the process that made a request had reached a host, or 0 if it started with one.
// Until then, no page can have its calls, and each page says so.
func (h *history) knownAt(r request) time.Duration {
	for _, unknown := range h.outages[unknownToHosts+r.caller] {
		unknown.end += reconnectTime
		if unknown.overlaps(r.span) {
			return unknown.end
		}
	}
	return 0
}

// answeredCalls returns the requests that have the response of an instance.
func (h *history) answeredCalls() (calls []servedCall) {
	defer h.lock()()
	for _, r := range h.requests {
		if service := serviceOf(r.service); h.instance(r.body).service == service {
			calls = append(calls, servedCall{span: r.span, service: service, knownAt: h.knownAt(r)})
		}
	}
	return calls
}
