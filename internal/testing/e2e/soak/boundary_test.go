//go:build linux

package soak

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// hasBoundary selects the seeds whose callers are inside a boundary: every other block of 100,000.
func (s scenario) hasBoundary() bool { return s.seed/100_000%2 == 1 }

// The addresses of everything in eu, and of the instance in us.
const (
	localIP   = "127.0.0.1"
	foreignIP = "127.0.0.2"
)

// regionCommands are forced, because a fault may have left a service without an endpoint in eu.
// The boundary comes last, or the instance in us would be unplaced meanwhile.
var regionCommands = []string{
	"region set us --network " + foreignIP + "/32 --force",
	"region set eu --network " + localIP + "/32 --boundary europe --force",
}

// localRegion is the region that the callers and the site declare.
func (d *deployment) localRegion() string {
	if d.boundary == nil {
		return ""
	}
	return "eu"
}

// accessSocket receives the applications' access logs. A file would lose lines to a full disk.
const accessSocket = "access.sock"

// access is a request that an instance received from anything but the observer.
type access struct {
	instance string
	status   int
}

// logAccess sends one line, if the scenario has a boundary. A lost line shows as a call too many
// in the audit log.
func logAccess(dir string, a access) {
	conn, err := net.Dial("unixgram", filepath.Join(dir, accessSocket))
	if err != nil {
		return
	}
	defer conn.Close()
	_, _ = fmt.Fprintln(conn, a.instance, a.status)
}

// boundary compares what the applications received with the boundary and with the audit log.
type boundary struct {
	d        *deployment
	auditor  *auditor
	received chan map[access]int // at the end of the log
	calls    []servedCall        // may be read after that
}

// endOfLog follows the last request.
var endOfLog = access{instance: "end"}

func newBoundary(d *deployment) *boundary {
	socket, err := net.ListenPacket("unixgram", d.Path(accessSocket))
	systest.Must(d.t, err)
	b := &boundary{d: d, auditor: &auditor{d: d}, received: make(chan map[access]int, 1)}
	d.t.Cleanup(func() { _ = socket.Close() })
	go func() {
		counts, line := map[access]int{}, make([]byte, 256)
		defer func() { b.received <- counts }()
		defer socket.Close()
		for {
			n, _, err := socket.ReadFrom(line)
			if err != nil {
				return
			}
			var a access
			if _, err := fmt.Sscan(string(line[:n]), &a.instance, &a.status); err != nil || a == endOfLog {
				return
			}
			counts[a]++
			i, now := d.history.instance(a.instance), d.history.now()
			b.calls = append(b.calls, servedCall{span: span{now, now}, service: i.service, left: i.region == "us"})
		}
	}()
	return b
}

// fetchPages has an auditor fetch pages until ctx ends.
func (b *boundary) fetchPages(ctx context.Context) {
	if b != nil {
		b.auditor.beginPeriod()
		b.auditor.keepFetching(ctx)
	}
}

// callAfterRecovery makes the calls of a last period, whose page must be green. The other traffic must have stopped.
func (b *boundary) callAfterRecovery() {
	if b == nil || !b.d.recovered.Load() {
		return
	}
	d := b.d
	b.auditor.endPeriod()
	d.await("the operator forgot the missing callers", func() error {
		_, err := d.Dona("caller forget --all --reason soak")
		return err
	})
	b.auditor.beginPeriod()
	for range 10 {
		for _, caller := range callers {
			for _, service := range d.scenario.targets(caller) {
				d.send(caller, service)
			}
		}
	}
	b.auditor.endPeriod("contained")
	b.auditor.fetchAgain()
}

// check records the violations. The traffic must have stopped.
func (b *boundary) check() {
	if b == nil {
		return
	}
	d, flows := b.d, map[string][]residency.Flow{}
	for _, service := range append(slices.Clone(services), siteService) {
		attempts := 0
		d.await("the audit log of "+service+" was fetched", func() (err error) {
			attempts++
			dir := d.Path(fmt.Sprint("audit-", service, "-", attempts))
			if _, err := d.Dona("attest fetch", service, "--out", dir); err != nil {
				return err
			}
			flows[service], err = systest.ReadFlows(dir)
			return err
		})
	}
	logAccess(d.Path(), endOfLog)
	totals, problems := d.history.judgeBoundary(<-b.received, flows)
	fmt.Printf("seed %d: successful calls in the audit log and the applications' logs: %s\n", d.scenario.seed, strings.Join(totals, ", "))
	for _, problem := range problems {
		d.history.violate(safety, problem)
	}
	calls := servedCalls{services: services, received: b.calls, answered: d.history.answeredCalls()}
	d.history.violations = append(d.history.violations, b.auditor.judge(calls)...)
}

// judgeBoundary evaluates the applications' logs and each service's flows. The audit log may miss
// calls, and a failed one may not have reached an application.
func (h *history) judgeBoundary(received map[access]int, flows map[string][]residency.Flow) (totals, problems []string) {
	served := map[string]uint64{}
	for a, n := range received {
		i := h.instance(a.instance)
		if i.region != "eu" {
			problems = append(problems, fmt.Sprintf("%s, which is outside the boundary, logged %d requests", a.instance, n))
		}
		if a.status == http.StatusOK {
			served[i.service] += uint64(n)
		}
	}
	for _, service := range slices.Sorted(maps.Keys(flows)) {
		var succeeded, inside uint64
		for _, f := range flows[service] {
			succeeded += f.Count - f.Failed
			switch {
			case f.Result == residency.Inside && f.EndpointRegion == "eu":
				inside += f.Count
			case f.Result != residency.Unlocated && f.Result != residency.Unplaced, f.EndpointRegion == "us":
				problems = append(problems, fmt.Sprintf("the audit log of %s has %d calls from %q to %q as %s", service, f.Count, f.CallerRegion, f.EndpointRegion, f.Result))
			}
		}
		totals = append(totals, fmt.Sprintf("%s %d of %d", service, succeeded, served[service]))
		if succeeded > served[service] {
			problems = append(problems, fmt.Sprintf("the audit log of %s has %d successful calls, but its instances served %d", service, succeeded, served[service]))
		}
		if inside == 0 {
			problems = append(problems, "the audit log of "+service+" has no call inside the boundary")
		}
	}
	return totals, problems
}

func TestBoundaryVerdicts(t *testing.T) {
	flow := func(to string, result residency.Result, count, failed uint64) residency.Flow {
		return residency.Flow{Route: residency.Route{CallerRegion: "eu", EndpointRegion: to, Result: result}, Count: count, Failed: failed}
	}
	inside := flow("eu", residency.Inside, 8, 0)
	for name, c := range map[string]struct {
		second string // the instance that served 2 of the 10 requests
		flows  []residency.Flow
		want   string // part of the only problem
	}{
		"lost reports":      {"shop-2", []residency.Flow{inside}, ""},
		"failed attempts":   {"shop-2", []residency.Flow{flow("eu", residency.Inside, 15, 5)}, ""},
		"a lost endpoint":   {"shop-2", []residency.Flow{inside, flow("", residency.Unlocated, 2, 0)}, ""},
		"a call left":       {"shop-us", []residency.Flow{inside}, "shop-us, which is outside"},
		"a false crossing":  {"shop-2", []residency.Flow{inside, flow("eu", residency.Crossing, 1, 0)}, "as crossing"},
		"a false region":    {"shop-2", []residency.Flow{inside, flow("us", residency.Unplaced, 1, 0)}, `to "us"`},
		"a repeated report": {"shop-2", []residency.Flow{inside, inside}, "16 successful calls"},
		"nothing counted":   {"shop-2", nil, "no call inside"},
	} {
		received := map[access]int{{"shop-1", http.StatusOK}: 8, {c.second, http.StatusOK}: 2}
		_, problems := newHistory(scenario{replicas: 2}).judgeBoundary(received, map[string][]residency.Flow{"shop": c.flows})
		if len(problems) != min(len(c.want), 1) || !strings.Contains(strings.Join(problems, ""), c.want) {
			t.Errorf("%s: got %q, want %q", name, problems, c.want)
		}
	}
}
