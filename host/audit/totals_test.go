package audit_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// countingStore counts transactions, and can fail one view.
type countingStore struct {
	tampered
	transactions, failAt atomic.Int64
}

func (s *countingStore) View(ctx context.Context, fn func(store.ReadTx) error) error {
	if s.transactions.Add(1) == s.failAt.Load() {
		return store.ErrUnavailable
	}
	return s.tampered.View(ctx, fn)
}

func (s *countingStore) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	s.transactions.Add(1)
	return s.Store.Update(ctx, d, fn)
}

func (s *countingStore) LogNames(ctx context.Context) ([]string, error) {
	return store.LogNames(ctx, s.Store)
}

// A summedHost runs on a simulated clock, which begins at midnight.
type summedHost struct {
	*archiveHost
	st *countingStore
}

func withTotals(t *testing.T, o audit.RetainOptions, test func(*testing.T, summedHost)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		memory := embedded.OpenMemory(embedded.Options{Flush: 100 * day})
		defer func() { _ = memory.Close() }()
		signer, err := audit.OpenSigner(filepath.Join(t.TempDir(), "attestation.key"), true)
		noError(t, err)
		st := &countingStore{}
		st.Store = memory
		test(t, summedHost{newArchiveHost(t, &audit.Attester{Store: st, Log: audit.New("example.org"), Signer: signer}, "a", o), st})
	})
}

func (h summedHost) append(chain string, e audit.Entry) {
	h.t.Helper()
	e.Actor = admin
	update(h.t, h.Store, func(tx store.Tx) error { return h.Log.Append(tx, chain, e) })
}

func (h summedHost) defineRegion() {
	h.t.Helper()
	update(h.t, h.Store, func(tx store.Tx) error { return store.Save(tx, regions.Key, &statev1.Regions{}) })
	h.append(audit.HostChain, audit.Entry{Kind: residency.KindRegionSet, Detail: map[string]string{"region": "eu", "boundary": "eu", "created": "true"}})
}

func callsAt(at time.Time, count uint64) audit.Entry {
	route := residency.Route{Caller: "front", CallerSource: residency.Unknown, EndpointSource: residency.Unknown, Result: residency.Inside}
	ms := at.UnixMilli()
	detail := residency.FlowDetail([]residency.Flow{{Route: route, Count: count, Span: residency.Span{FromMS: ms, ToMS: ms}}})
	detail["from_ms"], detail["to_ms"] = strconv.FormatInt(ms, 10), strconv.FormatInt(time.Now().UnixMilli(), 10)
	return audit.Entry{Kind: residency.KindFlow, Detail: detail}
}

// traffic records one call to each chain every six hours.
func (h summedHost) traffic(days int, chains ...string) {
	for range 4 * days {
		for _, chain := range chains {
			h.append(chain, callsAt(time.Now(), 1))
		}
		time.Sleep(6 * time.Hour)
	}
}

func (h summedHost) sum() {
	h.t.Helper()
	noError(h.t, h.Archive.Totals().Sum(h.t.Context()))
}

func (h summedHost) index(fromUnix int64) *attestindex.Index {
	h.t.Helper()
	services := func(store.ReadTx) ([]string, error) { return []string{"web"}, nil }
	rules := func(store.ReadTx, *attestindex.Index) error { return nil }
	text, _, err := h.SignIndex(h.t.Context(), attestindex.Index{Asked: attestindex.Asked{FromUnix: fromUnix}}, services, rules)
	noError(h.t, err)
	x, err := attestindex.Parse(text)
	noError(h.t, err)
	return x
}

// report returns the entries of a report that has one page.
func (h summedHost) report(q audit.Question) (entries []*residency.Entry) {
	h.t.Helper()
	signed, err := h.Attest(h.t.Context(), admin, q)
	noError(h.t, err)
	r, err := attest.Parse(signed.Report)
	noError(h.t, err)
	for i, line := range r.Entries {
		entries = append(entries, new(residency.Entry))
		noError(h.t, entries[i].Parse(r.FirstSeq+uint64(i), line))
	}
	return entries
}

// totals returns those of a chain, or all, and checks that no entry is covered twice.
func (h summedHost) totals(chain string, fromUnix int64) (totals []residency.Total) {
	h.t.Helper()
	covered := map[string]uint64{}
	for _, e := range h.report(audit.Question{Chain: audit.TotalsChain, FromUnix: fromUnix}) {
		total, err := residency.ReadTotal(e)
		noError(h.t, err)
		if total.Part == 1 && total.FirstSeq <= covered[total.Chain] {
			h.t.Fatalf("%+v overlaps an earlier total", total.Range)
		}
		covered[total.Chain] = total.LastSeq
		if chain == "" || total.Chain == chain {
			totals = append(totals, total)
		}
	}
	return totals
}

// has compares the totals of the chain web, each as FIRST-LAST:CALLS or FIRST-LAST:REASON.
func (h summedHost) has(want ...string) []residency.Total {
	h.t.Helper()
	totals := h.totals("web", 0)
	var got []string
	for _, total := range totals {
		var calls uint64
		for _, f := range total.Flows {
			calls += f.Count
		}
		content := strconv.FormatUint(calls, 10)
		if len(total.Gaps) > 0 {
			content = string(total.Gaps[0].Reason)
		}
		got = append(got, fmt.Sprintf("%d-%d:%s", total.FirstSeq, total.LastSeq, content))
	}
	if !slices.Equal(got, want) {
		h.t.Fatalf("the totals are %v, want %v", got, want)
	}
	return totals
}

func TestEarlierDaysAreSummedInOrderAndMatchTheirMinutes(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		start := time.Now()
		h.traffic(2, "web")
		h.traffic(1, "api", "web")
		h.append("web", callsAt(time.Now(), 1))
		h.prune(40*time.Hour, false) // the archive ends within the second day
		h.sum()
		if x := h.index(0); x.Totals != nil || x.Chains[0].SummedSeq > 0 {
			t.Fatalf("without a region: %+v", x)
		}
		h.defineRegion()
		h.sum()
		totals := h.has("1-4:4", "5-8:4", "9-12:4")
		if first := h.totals("", 0)[0]; first.Chain != "web" {
			t.Errorf("the oldest total is that of %s", first.Chain)
		}
		minutes := h.report(audit.Question{Chain: "web"})
		for _, total := range totals {
			var sums residency.Sums
			for _, e := range minutes[total.FirstSeq-1 : total.LastSeq] {
				sums.Add(e)
			}
			next, _ := ask(t, &h.Attester, audit.Question{Chain: "web", FromSeq: total.LastSeq + 1})
			if !sums.Summary().Equal(total.Summary) || next.FirstPrev != total.LastHash {
				t.Errorf("%+v does not match its minutes", total)
			}
		}
		if recent := h.totals("web", start.Add(2*day).Unix()); len(recent) != 1 {
			t.Errorf("the last day has %d totals", len(recent))
		}

		x := h.index(0)
		for _, chain := range x.Chains {
			if chain.Name == audit.TotalsChain || chain.SummedSeq != chain.Seq {
				t.Errorf("the index has %+v", chain)
			}
		}
		changes := h.totals(audit.HostChain, 0)[0].Changes
		want := residency.Change{Seq: 1, TimeMS: time.Now().UnixMilli(), Kind: residency.KindRegionSet, Actor: admin,
			Fields: map[string]string{"region": "eu", "boundary": "eu", "created": "true"}}
		if !(residency.Summary{Changes: changes}).Equal(residency.Summary{Changes: []residency.Change{want}}) {
			t.Errorf("the changes are %+v", changes)
		}
		if n := len(h.totals("", 0)); x.Totals.Seq != uint64(n) {
			t.Errorf("the index lists %d of %d totals", x.Totals.Seq, n)
		}
	})
}

func TestALateCountIsInEveryReportOfItsDay(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		h.defineRegion()
		first := time.Now()
		for range 3 {
			h.traffic(1, "web")
			h.prune(0, false)
		}
		h.sum()
		h.append("web", callsAt(first.Add(time.Hour), 100))
		h.index(0)
		late := h.has("1-4:4", "5-8:4", "9-12:4", "13-13:100")[3]
		if want := first.Add(time.Hour).UnixMilli(); late.Flows[0].ToMS != want || late.Span.FromMS != want {
			t.Errorf("the late total is %+v", late)
		}
		for _, chain := range []string{"web", audit.TotalsChain} {
			entries := h.report(audit.Question{Chain: chain, FromUnix: first.Unix(), ToUnix: first.Add(2 * time.Hour).Unix()})
			if got := entries[len(entries)-1].Value("count"); got != "100" {
				t.Errorf("the report of %s ends with %s calls", chain, got)
			}
		}
	})
}

func TestAnUnreadableSegmentIsRetriedAndThenAGap(t *testing.T) {
	for _, returns := range []bool{true, false} {
		withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
			h.defineRegion()
			start := time.Now()
			other := newArchiveHost(t, &h.Attester, "b", audit.RetainOptions{})
			h.traffic(2, "web")
			h.prune(30*time.Hour, false)
			other.prune(18*time.Hour, false)
			h.sum()
			h.index(0)
			h.has("1-4:4")
			time.Sleep(day)
			if returns {
				h.peer = other
				h.sum()
				h.has("1-4:4", "5-8:4")
				return
			}
			h.index(0)
			h.has("1-4:4")
			h.sum()
			got := h.has("1-4:4", "5-6:unavailable_entries", "7-8:2")[1].Gaps[0]
			want := residency.Span{FromMS: start.Add(day).UnixMilli(), ToMS: start.Add(30 * time.Hour).UnixMilli()}
			if got.Span != want || got.Risk != residency.MayCross {
				t.Errorf("the gap is %+v, want %v", got, want)
			}
		})
	}
}

func TestCorruptAndExpiredMinutesAreAGap(t *testing.T) {
	for name, damage := range map[string]func(lines []store.LogEntry, i int) []store.LogEntry{
		"changed": func(lines []store.LogEntry, i int) []store.LogEntry {
			lines[i].Payload = bytes.Replace(lines[i].Payload, []byte(`"count":"1"`), []byte(`"count":"7"`), 1)
			return lines
		},
		"missing": func(lines []store.LogEntry, i int) []store.LogEntry { return slices.Delete(lines, i, i+1) },
	} {
		t.Run(name, func(t *testing.T) {
			withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
				start := time.Now()
				h.traffic(2, "web")
				h.prune(42*time.Hour, true)
				h.defineRegion()
				h.st.set(at(6, damage))
				h.sum()
				want := []string{"1-2:unavailable_entries", "3-4:2", "5-5:1", "6-6:unavailable_entries", "7-8:2"}
				if name == "missing" { // nothing confirms the entry before it
					want = slices.Replace(want, 2, 4, "5-6:unavailable_entries")
				}
				totals := h.has(want...)
				for i, until := range map[int]time.Duration{0: 6 * time.Hour, len(want) - 2: 36 * time.Hour} {
					if got := totals[i].Gaps[0].Span; got != (residency.Span{FromMS: 1, ToMS: start.Add(until).UnixMilli()}) {
						t.Errorf("gap %d is %v", i, got)
					}
				}
			})
		})
	}
}

func TestMinutesAreSummedBeforeTheyAreDeleted(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		h.defineRegion()
		h.traffic(1, "web")
		if p := h.prune(0, true); p.Deleted != 3 {
			t.Fatalf("%+v", p)
		}
		h.has("1-4:4")
	})
	withTotals(t, audit.RetainOptions{ExpireAfter: time.Hour}, func(t *testing.T, h summedHost) {
		h.defineRegion()
		h.index(0)
		for range 3 {
			h.append("web", callsAt(time.Now(), 1))
			time.Sleep(45 * time.Minute)
		}
		noError(t, h.Archive.Move(t.Context()))
		x := h.index(0)
		if web := x.Chains[1]; web.ExpiredSeq != 2 || web.SummedSeq != 3 {
			t.Fatalf("%+v", web)
		}
		h.has("1-2:2", "3-3:1")
	})
}

func TestTotalsExpireWithTheirDays(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		h.defineRegion()
		start := time.Now()
		h.traffic(30, "api", "web")
		h.sum()
		h.totals("", 0)
		archive := audit.NewRetention(audit.RetainOptions{Store: h.Store, Log: h.Log, Dir: h.dir, Keep: day, ExpireAfter: 10 * day})
		noError(t, archive.Move(t.Context()))
		if left := len(h.totals("web", 0)); left < 10 || left > 12 {
			t.Errorf("%d days are left", left)
		}
		kept := h.index(start.Add(20 * day).Unix()).Totals
		if kept.ExpiredMS >= start.Add(20*day).UnixMilli() || kept.ExpiredSeq == 0 || kept.BeforeSeq < kept.ExpiredSeq {
			t.Errorf("for the days that are kept: %+v", kept)
		}
		if lost := h.index(start.Add(5 * day).Unix()).Totals; lost.BeforeSeq != 0 {
			t.Errorf("for days that have expired: %+v", lost)
		}
		verified, err := attest.VerifySegments(os.DirFS(filepath.Join(h.dir, "segments")), "example.org")
		if err != nil || !slices.ContainsFunc(verified, func(s attest.Segments) bool { return s.Chain == audit.TotalsChain }) {
			t.Errorf("%+v, %v", verified, err)
		}
	})
}

func TestNothingIsSummedTwice(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		h.defineRegion()
		h.traffic(3, "web")
		var hosts sync.WaitGroup
		for i := range 4 {
			other := newArchiveHost(t, &h.Attester, strconv.Itoa(i), audit.RetainOptions{})
			hosts.Go(func() {
				if err := other.Archive.Totals().Sum(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		hosts.Wait()
		h.has("1-4:4", "5-8:4", "9-12:4")

		update(t, h.Store, func(tx store.Tx) error { return tx.Put("audit/web/summed", []byte("garbage")) })
		h.traffic(1, "web")
		h.sum()
		h.has("1-4:4", "5-8:4", "9-12:4", "13-16:4")
	})
}

func TestAnIndexDoesNotRelyOnLostTotals(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		h.defineRegion()
		h.traffic(2, "web")
		h.sum()
		update(t, h.Store, func(tx store.Tx) error { return store.Save(tx, "audit/@totals/head", chainHead(1, [32]byte{1})) })
		if x := h.index(0); x.Totals != nil || x.Chains[1].SummedSeq != 0 {
			t.Errorf("%+v", x)
		}
	})
}

func TestDeletedServicesCostNoTransactionEach(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		h.defineRegion()
		const deleted = 5000
		update(t, h.Store, func(tx store.Tx) (err error) {
			for i := 0; err == nil && i < deleted; i++ {
				e := callsAt(time.Now(), 1)
				e.Actor = admin
				err = h.Log.Append(tx, fmt.Sprintf("preview-%d", i), e)
			}
			return err
		})
		time.Sleep(day)
		var x *attestindex.Index
		for _, step := range []struct {
			name string
			run  func()
			most int64
		}{
			{"the first sum", h.sum, deleted / 20},
			{"the next sum", h.sum, deleted / 100},
			{"an index", func() { x = h.index(0) }, deleted / 50},
		} {
			before := h.st.transactions.Load()
			h.st.failAt.Store(before + 20)
			step.run()
			if n := h.st.transactions.Load() - before; n > step.most {
				t.Errorf("%s took %d transactions", step.name, n)
			}
		}
		if x.Totals.Seq != deleted+1 {
			t.Errorf("there are %d totals", x.Totals.Seq)
		}
	})
}

func TestTheJobStartsWithTheFirstRegionAndSumsEndedDays(t *testing.T) {
	withTotals(t, audit.RetainOptions{}, func(t *testing.T, h summedHost) {
		ctx, stop := context.WithCancel(t.Context())
		var job sync.WaitGroup
		defer job.Wait()
		defer stop()
		job.Go(func() {
			if totals := h.Archive.Totals(); totals.Await(ctx) {
				_ = totals.Run(ctx)
			}
		})
		h.traffic(1, "web")
		time.Sleep(time.Hour)
		h.has()
		h.defineRegion()
		h.append("web", callsAt(time.Now(), 5))
		time.Sleep(22 * time.Hour)
		h.has("1-4:4")
		time.Sleep(2 * time.Hour)
		h.has("1-4:4", "5-5:5")
	})
}

func TestConcurrentIndexesOnRedisCountEveryCallOnce(t *testing.T) {
	target, err := redis.ParseURL("redis://" + redistest.Start(t, redistest.Safe...).Addr)
	noError(t, err)
	target.Cluster = "totals"
	signer, err := audit.OpenSigner(filepath.Join(t.TempDir(), "attestation.key"), true)
	noError(t, err)
	var hosts []summedHost
	for _, id := range []string{"a", "b"} {
		st, err := redis.Open(t.Context(), redis.Options{Target: target, Dir: filepath.Join(t.TempDir(), id), CallTimeout: 10 * time.Second})
		noError(t, err)
		t.Cleanup(func() { _ = st.Close() })
		redistest.Await(t, "the store is ready", func() bool { return st.Info().State == "ready" })
		hosts = append(hosts, summedHost{archiveHost: newArchiveHost(t, &audit.Attester{Store: st, Log: audit.New("example.org"), Signer: signer}, id, audit.RetainOptions{})})
	}
	hosts[0].defineRegion()
	var mu sync.Mutex
	var indexes []*attestindex.Index
	var running sync.WaitGroup
	for _, h := range hosts {
		running.Go(func() {
			for range 10 {
				h.append("web", callsAt(time.Now(), 1))
				x := h.index(0)
				mu.Lock()
				indexes = append(indexes, x)
				mu.Unlock()
			}
		})
	}
	running.Wait()
	last := hosts[0].index(0)
	if web := last.Chains[1]; web.SummedSeq != 20 {
		t.Errorf("at the end: %+v", web)
	}
	totals := hosts[0].totals("", 0)
	for _, x := range append(indexes, last) {
		var calls uint64
		web := x.Chains[1]
		for _, total := range totals[:cmp.Or(x.Totals, &attestindex.Chain{}).Seq] {
			for _, f := range total.Flows {
				if total.LastSeq <= web.SummedSeq {
					calls += f.Count
				}
			}
		}
		if calls != web.SummedSeq {
			t.Errorf("%d calls for %+v", calls, web)
		}
	}
}
