package attestcmd

import (
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

func (c *cluster) update(write func(store.Tx)) {
	c.check(c.attester.Store.Update(c.t.Context(), store.Soft, func(tx store.Tx) error {
		write(tx)
		return nil
	}))
}

// enableTotals creates the record of the regions, without which a host sums nothing.
func (c *cluster) enableTotals() {
	c.update(func(tx store.Tx) { c.check(tx.Put("regions", []byte{0})) })
}

func (c *cluster) sum() { c.check(c.attester.Archive.Totals().Sum(c.t.Context())) }

// appendTotal writes a total for the chain's last entry, whatever that has.
func (c *cluster) appendTotal(tx store.Tx, chain string, sum residency.Summary) {
	seq, hash, err := c.attester.Log.Head(tx, chain)
	c.check(err)
	covered := residency.Range{Chain: chain, FirstSeq: seq, LastSeq: seq, LastHash: hex.EncodeToString(hash[:]), LastMS: c.now().UnixMilli()}
	kinds, details := residency.TotalEntries(covered, sum)
	for i, kind := range kinds {
		c.check(c.attester.Log.Append(tx, attest.TotalsChain, audit.Entry{Kind: kind, Actor: operator, Detail: details[i]}))
	}
}

func (c *cluster) hour(day, hour int) {
	c.day(day)
	c.elapsed.Add(int64(time.Duration(hour) * time.Hour))
}

func at(day, hour int) string {
	return june.AddDate(0, 0, day-1).Add(time.Duration(hour) * time.Hour).Format(time.RFC3339)
}

// newSummedShop has one call to pay in the minute before each hour from 2 to 5 June, and a deleted
// service with 1,000 calls on 2 June. It is 7 June.
func newSummedShop(t testing.TB) *cluster {
	c := newCluster(t)
	c.enableTotals()
	c.setRegion("eu-west", "eu", "10.1.0.0/16")
	c.setRegion("eu-central", "eu", "10.2.0.0/16")
	c.hour(2, 1)
	c.calls("old", insideEU, 1000)
	delete(c.services, "old")
	for hour := 1; hour <= 4*24; hour++ {
		c.hour(2, hour)
		c.elapsed.Add(-int64(time.Second))
		c.calls("pay", insideEU, 1)
	}
	c.hour(7, 12)
	c.sum()
	return c
}

// lateCalls records calls to pay from an earlier time.
func (c *cluster) lateCalls(row string, count uint64, when time.Time) {
	flow := residency.Flow{Route: residency.RouteOf(strings.Fields(row)), Count: count}
	flow.Span = residency.Span{FromMS: when.UnixMilli(), ToMS: when.UnixMilli()}
	detail := c.lastMinute(residency.FlowDetail([]residency.Flow{flow}))
	detail["from_ms"] = fmt.Sprint(flow.FromMS)
	c.write("pay", residency.KindFlow, detail)
}

func (c *cluster) files(dir string) (names []string) {
	c.check(fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	}))
	return names
}

func (c *cluster) requestedChains() func() []string {
	var mu sync.Mutex
	var chains []string
	c.onRequest = func(r *donav1.AttestationRequest) error {
		mu.Lock()
		defer mu.Unlock()
		chains = append(chains, r.Service)
		return nil
	}
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(chains)
	}
}

func TestTotalsAndMinutesCountEachCallOnce(t *testing.T) {
	for _, archived := range []bool{false, true} {
		c := newSummedShop(t)
		if archived {
			c.sumsToHead = true
			_, err := c.attester.Archive.Prune(t.Context(), operator, "", 0, false)
			c.check(err)
		}
		c.calls("pay", insideEU, 10_000)
		for _, tc := range []struct {
			flags []string
			want  uint64
		}{
			{nil, 11_096},
			{[]string{"--from", at(3, 0), "--to", "2026-06-04T23:59:59Z"}, 48},
			{[]string{"--from", at(3, 6)}, 10_066},
			{[]string{"--to", at(3, 6)}, 1030},
			{[]string{"--from", at(3, 6), "--to", at(3, 9)}, 3},
			{[]string{"--from", at(3, 6), "--to", at(5, 9), "--max-entries", "4"}, 51},
			{[]string{"--from", at(3, 6), "--to", at(5, 9), "--full"}, 51},
			{[]string{"--from", at(7, 0), "--to", at(7, 13)}, 10_000},
		} {
			r, _ := c.report(c.fetch(tc.flags...), 0, "--boundary", "eu")
			if r.Totals.Inside != tc.want || len(r.Gaps) > 0 {
				t.Errorf("archived %t, %v: %d calls, want %d; gaps %+v", archived, tc.flags, r.Totals.Inside, tc.want, r.Gaps)
			}
		}
	}
}

func TestSummedChainsNeedNoRequest(t *testing.T) {
	c := newSummedShop(t)
	requested := c.requestedChains()
	dir := c.fetch("--from", at(2, 0), "--to", "2026-06-04T23:59:59Z")
	if chains := requested(); slices.Contains(chains, "old") || slices.Contains(chains, "pay") {
		t.Errorf("requested %v", chains)
	}
	if r, page := c.report(dir, 0); r.Totals.Inside != 1072 || !strings.Contains(page, "<dd>old</dd>") {
		t.Errorf("totals %+v, chains %+v", r.Totals, r.Chains)
	}
}

func TestLateCrossingIsInEveryFetchOfItsDay(t *testing.T) {
	c := newSummedShop(t)
	c.lateCalls(leavesEU, 7, june.AddDate(0, 0, 2).Add(8*time.Hour))
	for range 2 { // before and after the late entry's own day has ended
		for _, period := range [][]string{{"--from", at(3, 0), "--to", "2026-06-03T23:59:59Z"}, {"--from", at(3, 6), "--to", at(3, 9)}} {
			if r, _ := c.report(c.fetch(period...), 5); r.Totals.Crossing != 7 {
				t.Errorf("%v: %+v", period, r.Totals)
			}
		}
		c.report(c.fetch("--from", at(3, 9), "--to", at(3, 11)), 0)
		c.day(9)
		c.sum()
	}
}

func TestEverySignedFileOfASetIsRequired(t *testing.T) {
	c := newSummedShop(t)
	c.calls("pay", insideEU, 1)
	for _, flags := range [][]string{{"--from", at(3, 20), "--max-entries", "3"}, {"--from", at(3, 20), "--to", at(5, 2), "--full"}} {
		dir := c.fetch(flags...)
		for _, name := range c.files(dir) {
			if base := filepath.Base(name); base == "signer.pem" || base == attest.NonceFile {
				continue
			}
			file := filepath.Join(dir, name)
			text, err := os.ReadFile(file)
			c.check(err)
			c.check(os.Remove(file))
			c.verify(dir).expect(t, 5, "not verified")
			c.check(os.WriteFile(file, text[:len(text)-1], 0o600))
			c.verify(dir).expect(t, 5, "not verified")
			c.check(os.WriteFile(file, text, 0o600))
		}
		c.verify(dir).expect(t, 0, "verified: all chains")
		c.check(os.RemoveAll(filepath.Join(dir, "minutes", "pay")))
		c.verify(dir).expect(t, 5, "the file is missing")
	}
	dir := c.fetch("--full")
	c.check(os.RemoveAll(filepath.Join(dir, "chains", "old")))
	c.verify(dir).expect(t, 5, "chains/old/report.json")
}

func TestSwappedMinutesFail(t *testing.T) {
	c := newSummedShop(t)
	dir := c.fetch("--from", at(3, 6), "--to", at(5, 9))
	parts, err := filepath.Glob(filepath.Join(dir, "minutes", "pay", "*"))
	if err != nil || len(parts) != 2 {
		t.Fatal(parts, err)
	}
	c.check(os.RemoveAll(parts[0]))
	c.check(os.CopyFS(parts[0], os.DirFS(parts[1])))
	c.verify(dir).expect(t, 5, "another period")
}

func TestFullSetChecksTotalsAgainstMinutes(t *testing.T) {
	c := newSummedShop(t)
	dir := c.fetch("--full", "--from", at(3, 0), "--to", "2026-06-04T23:59:59Z")
	c.verify(dir).expect(t, 0, "daily totals that match their minutes: 2\n")
	c.verify(filepath.Join(dir, "chains", "pay")).expect(t, 0, "inside: 48\n")

	c.write("pay", "flag.set", nil)
	invented := residency.Flow{Route: residency.RouteOf(strings.Fields(insideEU)), Count: 5, Span: c.minute()}
	c.update(func(tx store.Tx) { c.appendTotal(tx, "pay", residency.Summary{Flows: []residency.Flow{invented}}) })
	c.day(9)
	c.sum()
	c.verify(c.fetch()).expect(t, 0, "verified")
	c.verify(c.fetch("--evidence")).expect(t, 5, "does not match its minutes")
}

func TestEdgeWithoutMinutesIsAGap(t *testing.T) {
	c := newSummedShop(t)
	_, err := c.attester.Archive.Prune(t.Context(), operator, "pay", 0, false)
	c.check(err)
	c.check(os.RemoveAll(c.path("segments", "pay")))
	r, _ := c.report(c.fetch("--from", at(3, 6)), 0, "--boundary", "eu")
	if r.Totals.Inside != 48 || r.Complete {
		t.Errorf("totals %+v, gaps %+v", r.Totals, r.Gaps)
	}
}

func TestInterruptedFetchResumes(t *testing.T) {
	c := newSummedShop(t)
	var requests, failAt atomic.Int64
	c.onRequest = func(*donav1.AttestationRequest) error {
		switch n := requests.Add(1); {
		case n == 2:
			return status.Error(codes.Unavailable, "the host is restarting")
		case failAt.Load() != 0 && n >= failAt.Load():
			return status.Error(codes.Internal, "broken")
		}
		return nil
	}
	fetch := func(dir, from string, limit int64) outcome {
		requests.Store(0)
		failAt.Store(limit)
		return c.run("fetch", "--all", "--full", "--max-entries", "4", "--from", from, "--out", c.path(dir))
	}
	fetch("whole", at(2, 0), 0).expect(t, 0, "not verified yet")
	all := requests.Load()

	fetch("set", at(2, 0), 20).expect(t, 1, "repeat the command to resume")
	c.verify(partialDir(c.path("set"))).expect(t, 5, "the fetch did not finish")
	c.hour(7, 13)
	fetch("set", at(2, 0), 0).expect(t, 0, "resumed the fetch that began at "+at(7, 12))
	if n := requests.Load(); n > all-10 {
		t.Errorf("%d requests after the interruption, and %d without it", n, all)
	}
	if r, _ := c.report(c.path("set"), 0); r.Totals.Inside != 1096 {
		t.Errorf("totals %+v", r.Totals)
	}

	fetch("other", at(2, 0), 20).expect(t, 1, "broken")
	fetch("stale", at(3, 0), 20).expect(t, 1, "broken")
	c.check(os.Chtimes(filepath.Join(partialDir(c.path("stale")), "unfinished.json"), time.Time{}, time.Now().Add(-24*time.Hour)))
	for _, dir := range []string{"other", "stale"} {
		if got := fetch(dir, at(3, 0), 0); got.code != 0 || strings.Contains(got.stdout, "resumed the") {
			t.Errorf("%s: %+v", dir, got)
		}
		if r, _ := c.report(c.path(dir), 0); r.Totals.Inside != 72 {
			t.Errorf("%s: totals %+v", dir, r.Totals)
		}
	}
}

func (c *cluster) verifyWithCheckpoints(dir string) outcome {
	return c.run("verify", dir, "--key", c.path("attestation.pem"), "--memory", c.path("memory.json"))
}

func TestEarlierAndSkippedPeriodsVerify(t *testing.T) {
	c := newSummedShop(t)
	first := c.fetch()
	c.verifyWithCheckpoints(first).expect(t, 0, "verified")
	for day := 8; day <= 12; day++ {
		c.hour(day, 12)
		c.calls("pay", insideEU, 1)
		c.sum()
	}
	c.verifyWithCheckpoints(c.fetch("--from", at(11, 0))).expect(t, 0, "fetch with an earlier --from")
	before, err := os.ReadFile(c.path("memory.json"))
	c.check(err)
	c.verifyWithCheckpoints(first).expect(t, 0, "These records were issued at "+at(7, 12))
	if after, _ := os.ReadFile(c.path("memory.json")); string(after) != string(before) {
		t.Errorf("the checkpoints moved from %s to %s", before, after)
	}
}

func TestCheckpointsCatchAnotherHistoryWithoutMinutes(t *testing.T) {
	for name, days := range map[string]int{"truncated": 0, "rewritten": 1, "rewritten and longer": 5} {
		t.Run(name, func(t *testing.T) {
			c, restored := newSummedShop(t), newSummedShop(t)
			restored.attester.Signer = c.attester.Signer
			c.calls("pay", leavesEU, 229)
			c.day(9)
			c.sum()
			c.verifyWithCheckpoints(c.fetch()).expect(t, 5, "without an exception: 229")
			for day := range days {
				restored.hour(7+day, 12)
				restored.calls("pay", insideEU, 1)
			}
			restored.day(20)
			restored.sum()
			c.verifyWithCheckpoints(restored.fetch()).expect(t, 5, "keep the checkpoint file and your earlier reports as evidence")
		})
	}
}

func TestSingleChainShowsCrossings(t *testing.T) {
	c := newShop(t)
	c.calls("pay", leavesEU, 5)
	c.run("fetch", "pay", "--out", c.path("pay")).expect(t, 0, "not verified yet")
	c.verify(c.path("pay")).expect(t, 5, "crossing: 5 (left their boundary without an exception)\n  inside: 400\n")
	got := c.verify(c.path("pay"), "--json")
	got.expect(t, 5, `"calls":{"crossing":5,"inside":400}`)
	if strings.Count(got.stdout, "\n") != 1 {
		t.Errorf("want one object: %s", got.stdout)
	}
	c.run("fetch", "pay", "--to", at(15, 0), "--out", c.path("before")).expect(t, 0, "not verified yet")
	c.verify(c.path("before")).expect(t, 0, "inside: 400")
}

func TestDefaultPeriodBeginsAfterExpiredTotals(t *testing.T) {
	c := newSummedShop(t)
	c.day(20)
	c.calls("pay", insideEU, 48)
	c.day(22)
	c.sum()
	_, err := c.attester.Archive.Prune(t.Context(), operator, "", 10*24*time.Hour, true)
	c.check(err)
	r, _ := c.report(c.fetch(), 0, "--boundary", "eu")
	lastExpired := june.AddDate(0, 0, 5).Add(-time.Second)
	if r.Totals.Inside != 48 || !r.Complete || r.FromMS != lastExpired.UnixMilli()+1 {
		t.Errorf("from %d: totals %+v, gaps %+v", r.FromMS, r.Totals, r.Gaps)
	}
	c.verify(c.fetch("--from", at(2, 0)), "--boundary", "eu").expect(t, 11, "Part of the log is unavailable")
}
