package report_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/client/report"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	shutDown     = donav1.CallAccount_STATE_SHUT_DOWN
	foundStopped = donav1.CallAccount_STATE_FOUND_STOPPED
)

var inEurope = report.Rules{Version: 7, Boundaries: &donav1.Boundaries{Caller: "eu"}}

// fencedHost counts each batch once, as a host does.
type fencedHost struct {
	down     atomic.Bool
	loseAcks atomic.Bool

	mu       sync.Mutex
	sequence map[string]uint64
	counted  []*donav1.StatsBatch
}

func (h *fencedHost) send(_ context.Context, _ int, b *donav1.StatsBatch) (*donav1.ReportAck, error) {
	if h.down.Load() {
		return nil, status.Error(codes.Unavailable, "down")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch last := h.sequence[b.ReporterId]; {
	case b.Sequence < last:
		return nil, status.Error(codes.Aborted, "old")
	case b.Sequence > last:
		h.sequence[b.ReporterId] = b.Sequence
		h.counted = append(h.counted, proto.CloneOf(b))
	}
	if h.loseAcks.Load() {
		return nil, status.Error(codes.Unavailable, "no answer")
	}
	return &donav1.ReportAck{}, nil
}

func newFencedHost() *fencedHost { return &fencedHost{sequence: map[string]uint64{}} }

// caller starts a reporter inside a boundary. An empty dir means that it has no disk cache.
func (h *fencedHost) caller(dir string) (r *report.Reporter, id string) {
	config := report.Config{
		Send: h.send, Caller: "shop", Interval: time.Second, Random: func() float64 { return 0.5 },
		Log: slog.New(slog.DiscardHandler), Connected: func() bool { return true },
	}
	if dir != "" {
		config.Unsent = (&cache.Dir{Path: dir}).Unsent("shop")
	}
	r = report.New(config)
	r.Begin()
	r.SetRules("checkout", inEurope)
	id, _ = r.ID()
	return r, id
}

func (h *fencedHost) batches(id string) []*donav1.StatsBatch {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(h.counted), func(b *donav1.StatsBatch) bool { return b.ReporterId != id })
}

// expect checks the calls that have arrived from a reporter, and its last account.
func (h *fencedHost) expect(t *testing.T, id string, arrived, made uint64, state donav1.CallAccount_State) {
	t.Helper()
	var got uint64
	var last *donav1.CallAccount
	for _, b := range h.batches(id) {
		got += uint64(totalCount(b.Calls) + totalCount(b.Abandoned))
		if b.Account.ThroughUnixMs < last.GetThroughUnixMs() {
			t.Errorf("account %v follows %v", b.Account, last)
		}
		last = b.Account
	}
	if got != arrived || last.GetCalls() != made || last.GetState() != state {
		t.Errorf("%d calls arrived, and the account is %v; want %d of %d, and %v", got, last, arrived, made, state)
	}
}

func closeSoon(t *testing.T, r *report.Reporter) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	return r.Close(ctx)
}

func mustClose(t *testing.T, r *report.Reporter) {
	t.Helper()
	if err := closeSoon(t, r); err != nil {
		t.Error(err)
	}
}

func call(t *testing.T, r *report.Reporter, times int) {
	p := program(t)
	for range times {
		r.Outcome(p, 0, report.Outcome{Success: true, Latency: time.Millisecond})
	}
}

func unsentFiles(dir, pattern string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "unsent.*", pattern))
	return files
}

func TestAccountCountsDroppedCallsAndNoDecisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rounds = 150_000 // with distinct codes, more than the backlog holds
		h, p := newFencedHost(), program(t)
		h.down.Store(true)
		r, id := h.caller("")
		decision := p.Decide(&decide.Request{Unit: "user"})
		for n := range rounds {
			r.Decision(p, &decision, "user", "")
			r.Outcome(p, 0, report.Outcome{Success: true, Code: fmt.Sprint(n)})
			r.Outcome(p, 0, report.Outcome{Code: fmt.Sprint(n)})
			r.Abandoned(p, 1, time.Second)
			r.Uncounted(p, 1)
			r.Sampled(p, 0, report.Outcome{Success: true}, report.Sample{Selected: true})
		}
		h.down.Store(false)
		mustClose(t, r)
		var arrived uint64
		for _, b := range h.batches(id) {
			arrived += uint64(totalCount(b.Calls) + totalCount(b.Abandoned))
		}
		if arrived >= 5*rounds {
			t.Errorf("%d calls arrived, want some to be dropped", arrived)
		}
		h.expect(t, id, arrived, 5*rounds, shutDown)
	})
}

func TestThroughCoversOnlyWhatIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFencedHost()
		r, id := h.caller("")
		var ends []int64
		for range 500 {
			call(t, r, 1)
			ends = append(ends, time.Now().UnixMilli())
			time.Sleep(37 * time.Millisecond)
		}
		mustClose(t, r)
		var previous int64
		for _, b := range h.batches(id) {
			before, _ := slices.BinarySearch(ends, b.Account.ThroughUnixMs)
			if a := b.Account; a.Calls < uint64(before) || a.PreviousThroughUnixMs != previous {
				t.Errorf("account %v follows one through %d, and %d calls had ended", a, previous, before)
			}
			previous = b.Account.ThroughUnixMs
		}
		if previous != time.Now().UnixMilli() {
			t.Errorf("the final account is through %d, want %d", previous, time.Now().UnixMilli())
		}
	})
}

func TestIdleCallerReportsOnlyWhileThereAreBoundaries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, dir := newFencedHost(), t.TempDir()
		r, id := h.caller(dir)
		r.SetRules("pay", report.Rules{Version: 5, Boundaries: &donav1.Boundaries{Exempt: true}})
		r.SetRules("denied", report.Rules{Boundaries: &donav1.Boundaries{Exempt: true}})
		time.Sleep(time.Minute + time.Second)
		all := h.batches(id)
		if a := all[len(all)-1].Account; len(all) < 12 || a.OldestVersion != 5 || !slices.Equal(a.ExemptServices, []string{"pay"}) {
			t.Errorf("%d batches in a minute, the last with %v", len(all), a)
		}
		if files := unsentFiles(dir, "*"); len(files) != 1 {
			t.Errorf("files %v, want only the marker", files)
		}
		for _, service := range []string{"checkout", "pay", "denied"} {
			r.SetRules(service, report.Rules{Version: 8})
		}
		time.Sleep(time.Second)
		before := len(h.batches(id))
		time.Sleep(time.Hour)
		if n := len(h.batches(id)) - before; n > 0 {
			t.Errorf("%d batches without boundaries", n)
		}
		mustClose(t, r)
		h.expect(t, id, 0, 0, shutDown)
		if files := unsentFiles(dir, "*"); len(files) > 0 {
			t.Errorf("files %v are left", files)
		}
	})
}

func TestNewReporterIDEndsTheOldAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFencedHost()
		r, old := h.caller(t.TempDir())
		synctest.Wait()
		h.mu.Lock()
		h.sequence[old] = 100
		h.mu.Unlock()
		call(t, r, 3)
		time.Sleep(3 * time.Second)
		call(t, r, 2)
		id, _ := r.ID()
		mustClose(t, r)
		h.expect(t, old, 0, 3, shutDown)
		h.expect(t, id, 2, 2, shutDown)
	})
}

func TestLongOutageLosesNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const seconds, perSecond = 3600, 30
		h, p := newFencedHost(), program(t)
		h.down.Store(true)
		r, id := h.caller("")
		for range seconds {
			for n := range perSecond {
				r.Outcome(p, 0, report.Outcome{Success: n > 0, Latency: time.Microsecond << n, Code: fmt.Sprint(n)})
			}
			time.Sleep(time.Second)
		}
		h.down.Store(false)
		mustClose(t, r)
		h.expect(t, id, seconds*perSecond, seconds*perSecond, shutDown)
	})
}

func TestSuccessorsDeliverUnsentCallsOnce(t *testing.T) {
	for _, outage := range []string{"down", "lost acknowledgement", "corrupt file"} {
		t.Run(outage, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, dir := newFencedHost(), t.TempDir()
				r, id := h.caller(dir)
				peer, peerID := h.caller(dir)
				call(t, r, 100)
				time.Sleep(2 * time.Second)
				h.down.Store(outage != "lost acknowledgement")
				h.loseAcks.Store(true)
				call(t, r, 1500)
				time.Sleep(time.Minute)
				call(t, r, 500)
				if err := closeSoon(t, r); err == nil {
					t.Error("Close reports that all was delivered")
				}
				arrived := uint64(2100)
				if outage == "corrupt file" {
					files := unsentFiles(dir, id+".*.batch")
					if err := os.Truncate(files[len(files)-2], 60); err != nil {
						t.Fatal(err)
					}
					arrived -= 500
				}
				successor, _ := h.caller(dir)
				h.down.Store(false)
				h.loseAcks.Store(false)
				time.Sleep(time.Minute)
				h.expect(t, id, arrived, 2100, shutDown)
				h.expect(t, peerID, 0, 0, donav1.CallAccount_STATE_UNSPECIFIED)
				if files := unsentFiles(dir, "*"); len(files) != 2 {
					t.Errorf("files %v, want the markers of the running callers", files)
				}
				mustClose(t, peer)
				mustClose(t, successor)
			})
		})
	}
}

func TestSuccessorFindsAKilledCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, dir, remains := newFencedHost(), t.TempDir(), t.TempDir()
		h.down.Store(true)
		r, id := h.caller(dir)
		time.Sleep(2 * time.Second)
		call(t, r, 40)
		time.Sleep(30 * time.Second)
		synctest.Wait()
		// A copy has the files of a killed process, and none of its locks.
		if err := os.CopyFS(remains, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		for _, name := range append(unsentFiles(remains, ""), unsentFiles(remains, "*")...) {
			if err := os.Chmod(name, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		_ = closeSoon(t, r)

		found := time.Now()
		successor, _ := h.caller(remains)
		time.Sleep(time.Minute)
		h.down.Store(false)
		time.Sleep(time.Minute)
		mustClose(t, successor)
		h.expect(t, id, 40, 40, foundStopped)
		all := h.batches(id)
		if a := all[len(all)-1].Account; a.StoppedBeforeUnixMs != found.UnixMilli() || !a.Relayed {
			t.Errorf("account %v, want it relayed and stopped before %d", a, found.UnixMilli())
		}
	})
}

func TestLongListOfOpenCallsIsSentInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const endpoints = 9000
		h := newFencedHost()
		r, id := h.caller("")
		var open []*donav1.OpenCalls
		for n := range endpoints {
			open = append(open, &donav1.OpenCalls{Service: "checkout", Variant: "v1", Count: 1, Streaming: true, EndpointId: fmt.Sprint(n)})
		}
		r.Open("checkout", open)
		time.Sleep(20 * time.Second)
		r.Open("checkout", nil)
		mustClose(t, r)
		listed := map[bool]map[string]bool{false: {}, true: {}} // by whether they have ended
		for _, b := range h.batches(id) {
			if len(b.Open) > 4096 {
				t.Errorf("a batch has %d items", len(b.Open))
			}
			for _, o := range b.Open {
				if o.CallerService == "shop" {
					listed[o.ClosedUnixMs > 0][o.EndpointId] = true
				}
			}
		}
		if len(listed[false]) != endpoints || len(listed[true]) != endpoints {
			t.Errorf("%d endpoints were listed as open and %d as closed, want %d", len(listed[false]), len(listed[true]), endpoints)
		}
	})
}
