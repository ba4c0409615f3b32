package service_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
)

var developer = service.Reporter{Actor: "local:dev"}

// fleetReport has one call, 20 decisions in two regions, and an exposure to each of 3 flags.
func fleetReport(name string, client int, sequence uint64) *donav1.StatsBatch {
	now := time.Now().UnixMilli()
	b := &donav1.StatsBatch{ReporterId: fmt.Sprint("c", client), Sequence: sequence,
		Calls: []*donav1.CallOutcome{{Service: name, Variant: "v1", Success: true, UnixMs: now}}}
	for _, region := range []string{"eu", "ch"} {
		b.Audits = append(b.Audits, &donav1.AuditEvent{Service: name, UnixMs: now, Decision: donav1.AuditEvent_DECISION_ALLOW, Count: 10,
			AllowedRegions: []string{"eu", "ch"}, EndpointRegion: region, EndpointId: fmt.Sprint(region, client), RuleId: "gdpr", ConfigVersion: sequence})
	}
	for _, flag := range []string{"f0", "f1", "f2"} {
		b.Exposures = append(b.Exposures, &donav1.Exposure{Service: name, Flag: flag, Reason: donav1.Reason_REASON_DEFAULT, UnixMs: now, ConfigVersion: sequence})
	}
	return b
}

// chainedCounts sums the counts in chains by kind, and for gaps by reason.
func (w *world) chainedCounts(chains ...string) (sums map[string]int, entries int) {
	w.view(func(tx store.ReadTx) error {
		sums, entries = map[string]int{}, 0
		for _, chain := range chains {
			lines, err := tx.ReadLog("audit/"+chain, 1, 0)
			if err != nil {
				return err
			}
			for _, line := range lines {
				var e chainLine
				if err := json.Unmarshal(line.Payload, &e); err != nil {
					return err
				}
				if e.Kind == "stats.gap" {
					e.Kind, e.Detail["count"] = e.Detail["reason"], e.Detail["missing"]
				}
				if e.Detail["count"] == "" {
					continue
				}
				entries++
				for count := range strings.SplitSeq(e.Detail["count"], ",") {
					n, _ := strconv.Atoi(count)
					sums[e.Kind] += n
				}
			}
		}
		return nil
	})
	return sums, entries
}

// interceptedStore calls before ahead of every update.
type interceptedStore struct {
	store.Store
	before func(context.Context) error
}

func (s interceptedStore) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	if err := s.before(ctx); err != nil {
		return err
	}
	return s.Store.Update(ctx, d, fn)
}

func TestAuditGrowthIsIndependentOfClients(t *testing.T) {
	const services, minutes, rounds = 100, 2, 4
	for _, clients := range []int{100, 1000} {
		synctest.Test(t, func(t *testing.T) {
			w, counter := newWorld(t), &counted{}
			var names []string
			for i := range services {
				b, lease := beat("a", "v1", "eu"), w.lease("a")
				b.Service = fmt.Sprint("s", i)
				lease.Scope, names = b.Service, append(names, b.Service)
				w.update(func(tx store.Tx) error { return w.plane.Registered(tx, lease, nil, b) })
			}
			var commits atomic.Int64
			counting := interceptedStore{w.store, func(context.Context) error { commits.Add(1); return nil }}
			ctx, stop := context.WithCancel(t.Context())
			var loops sync.WaitGroup
			var hosts [2]*service.Reports
			for i := range hosts {
				hosts[i] = service.NewReports(service.New(counting, w.audit, fmt.Sprint("h", i)), counter, time.Now, nil)
				loops.Go(func() { _ = hosts[i].Run(ctx) })
				loops.Go(func() { _ = w.audit.RunSummaries(ctx, w.store, time.Minute, hclog.NewNullLogger()) })
			}
			time.Sleep(time.Second)
			for round := range rounds {
				for c := range clients {
					loops.Go(func() {
						b := fleetReport(names[c%services], c, uint64(round+1))
						for try := range 1 + c%7/6 { // some clients retry at the other host
							if ack, _, err := hosts[(c/3+try)%2].Take(ctx, developer, b); err != nil || ack.Dropped != 0 {
								t.Errorf("%v, %v", ack, err)
							}
						}
					})
				}
				time.Sleep(minutes * time.Minute / rounds)
			}
			reports := clients * rounds
			sums, entries := w.chainedCounts(names...)
			stop()
			loops.Wait()
			if want := services * minutes * 3; entries != want { // 5 a second
				t.Errorf("%d clients made %d entries, want %d", clients, entries, want)
			}
			if len(sums) != 2 || sums["call.decision"] != 20*reports || sums["flag.exposure"] != 3*reports || len(counter.calls) != reports {
				t.Errorf("%d reports: chained %v, counted %d calls", reports, sums, len(counter.calls))
			}
			if clients == 1000 && commits.Load() > int64(reports/2) {
				t.Errorf("%d reports took %d transactions", reports, commits.Load())
			}
		})
	}
}

func TestViolationsAndGaps(t *testing.T) {
	e := newExposing(t)
	e.wall = time.Now()
	must1(t)(e.reports.Take(t.Context(), developer, fleetReport("web", 0, 1)))
	b := fleetReport("web", 0, 4)
	b.Audits[0].EndpointRegion, b.Audits[1].UnixMs = "us", 1
	must1(t)(e.reports.Take(t.Context(), developer, b))
	_, entries := e.chainedCounts("web")
	if _, line := e.chained(); entries != 1 || line.Detail["endpoint_region"] != "us" || line.Detail["endpoint_id"] != "eu0" {
		t.Errorf("%d entries before the summary, the last is %v", entries, line)
	}
	must(t, e.audit.Summarize(t.Context(), e.store, "web"))
	if sums, _ := e.chainedCounts("web"); fmt.Sprint(sums) != "map[call.decision:30 client:2 flag.exposure:6 time:1]" {
		t.Error(sums)
	}
}

// manyFlags is a report with the longest names and too many counters for one record.
func manyFlags(client int, sequence uint64) *donav1.StatsBatch {
	b := &donav1.StatsBatch{ReporterId: fmt.Sprint("c", client), Sequence: sequence}
	for i := range 1000 {
		name := fmt.Sprintf("%0128d", i)
		b.Exposures = append(b.Exposures, &donav1.Exposure{Service: "web", Flag: name, Variant: name,
			Reason: donav1.Reason_REASON_TARGETING_MATCH, ConfigVersion: 1 << 63, UnixMs: time.Now().UnixMilli()})
	}
	return b
}

func TestLargeSummariesAreChainedEarly(t *testing.T) {
	e := newExposing(t)
	e.wall = time.Now()
	must1(t)(e.reports.Take(t.Context(), developer, manyFlags(0, 1)))
	if sums, _ := e.chainedCounts("web"); sums["flag.exposure"] != 1000 {
		t.Error(sums)
	}
}

func TestCountedExposures(t *testing.T) {
	w := newWorld(t)
	w.register(beat("a", "v1", "eu"))
	b := fleetReport("web", 1, 1)
	b.Exposures[0].Count = 40
	ack, _, err := service.NewReports(service.New(w.store, w.audit, "h1"), &counted{}, time.Now, nil).Take(t.Context(), developer, b)
	must(t, err)
	must(t, w.audit.Summarize(t.Context(), w.store, ""))
	if sums, _ := w.chainedCounts("web"); sums["flag.exposure"] != 42 {
		t.Errorf("ack %v, chained %v", ack, sums)
	}
}

func TestReportsOnAFullStore(t *testing.T) {
	w, counter := newWorld(t), &counted{}
	w.register(beat("a", "v1", "eu"))
	w.auditPerBatch()
	full := interceptedStore{w.store, func(ctx context.Context) error {
		if store.PriorityOf(ctx) != store.Critical {
			return store.ErrFull
		}
		return nil
	}}
	reports := service.NewReports(service.New(full, w.audit, "h1"), counter, time.Now, nil)
	must1(t)(reports.Take(t.Context(), developer, fleetReport("web", 0, 1)))
	if ack, _, err := reports.Take(t.Context(), developer, manyFlags(0, 2)); err != nil || ack.Dropped != 1000 {
		t.Errorf("%v, %v", ack, err)
	}
	if _, entries := w.chainedCounts("web"); entries != 0 || len(counter.calls) != 1 {
		t.Errorf("%d entries, %d calls", entries, len(counter.calls))
	}
	must(t, w.audit.Summarize(t.Context(), w.store, ""))
	if sums, _ := w.chainedCounts("web"); fmt.Sprint(sums) != "map[call.decision:20 flag.exposure:3 store_full:1]" {
		t.Error(sums)
	}
}

func TestReportsAreShedWhileTheStoreStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, resume := newWorld(t), make(chan struct{})
		w.register(beat("a", "v1", "eu"))
		stalled := interceptedStore{w.store, func(context.Context) error { <-resume; return nil }}
		reports := service.NewReports(service.New(stalled, w.audit, "h1"), &counted{}, time.Now, nil)
		var shed atomic.Int64
		var clients sync.WaitGroup
		for c := range 80 {
			clients.Go(func() {
				b := fleetReport("web", c, 1)
				b.Applied = make([]*donav1.AppliedConfig, 4000)
				_, _, err := reports.Take(t.Context(), developer, b)
				if refusal.Is(err, refusal.Exhausted) {
					shed.Add(1)
					time.Sleep(time.Second)
					_, _, err = reports.Take(t.Context(), developer, b)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		close(resume)
		clients.Wait()
		must(t, w.audit.Summarize(t.Context(), w.store, ""))
		if sums, _ := w.chainedCounts("web"); shed.Load() == 0 || sums["call.decision"] != 80*20 {
			t.Errorf("%d reports were shed, chained %v", shed.Load(), sums)
		}
	})
}
