package rehearsal

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// limiter returns 503 when its token bucket is empty. The bucket holds one second of requests.
func limiter(perSecond float64) middleware {
	var mu sync.Mutex
	var latest time.Time
	var tokens float64
	return outage(http.StatusServiceUnavailable, func() bool {
		mu.Lock()
		defer mu.Unlock()
		tokens = min(perSecond, tokens+perSecond*time.Since(latest).Seconds())
		latest = time.Now()
		if tokens < 1 {
			return true
		}
		tokens--
		return false
	})
}

// withVisitors counts visitors' requests to stable during the rehearsal, and those that fail or wait.
func (tr *trial) withVisitors(perSecond time.Duration) (all, harmed *atomic.Int64) {
	all, harmed = &atomic.Int64{}, &atomic.Int64{}
	tr.visit = func(ctx context.Context) {
		for backoff.Sleep(ctx, time.Second/perSecond+3*time.Millisecond) == nil { // out of step with the limiter
			go func() {
				w, began := httptest.NewRecorder(), time.Now()
				tr.stable["/"](w, nil)
				all.Add(1)
				if w.Code != http.StatusOK || time.Since(began) > 0 {
					harmed.Add(1)
				}
			}()
		}
	}
	return all, harmed
}

func TestVisitorsKeepTheirCapacity(t *testing.T) {
	for capacity, visitors := range map[float64]time.Duration{10: 5, 5: 3} {
		for _, pages := range []int{0, 20, 70} {
			for _, shared := range []bool{false, true} {
				s, paths := catalog(pages)
				tr := &trial{stable: s.with(limiter(capacity)), canary: s.with(limiter(capacity)), morePages: paths}
				if shared {
					tr.canary = tr.stable
				}
				all, harmed := tr.withVisitors(visitors)
				reply := tr.run(t)
				t.Logf("capacity %v, shared %t: %d of %d harmed in %s: %s", capacity, shared, harmed.Load(), all.Load(), tr.took, reply.Detail)
				if int(reply.Value) != pages+3 || 50*harmed.Load() > all.Load() {
					t.Errorf("want %d pages, and at most 2%% harmed", pages+3)
				}
			}
		}
	}
}

func slowly(d time.Duration) middleware {
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		time.Sleep(d)
		next(w, r)
	}
}

func TestSlowPageOccupiesStableOnce(t *testing.T) {
	worker := sync.OnceValue(func() chan bool { return make(chan bool, 1) })
	stable := shop(site{"/about": pageWith("")}.with(slowly(6 * time.Second))).with(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		worker() <- true
		next(w, r)
		<-worker()
	})
	tr := &trial{stable: stable, canary: shop(site{"/about": status(500)})}
	all, harmed := tr.withVisitors(1)
	expect(t, tr.run(t), breach, "returns 500", "failure:GET /about")
	t.Logf("%d of %d visitors waited", harmed.Load(), all.Load())
	if harmed.Load() > 6 {
		t.Error("want only those during one request")
	}
}

func TestSlowMachine(t *testing.T) {
	for pages, detail := range map[int]string{9: `^no difference on 12 pages in \d+ requests$`, 40: `could not be compared \(\d+: no time left\)`} {
		s, paths := catalog(pages)
		s = s.with(slowly(5 * time.Second))
		expect(t, (&trial{stable: s, canary: s, morePages: paths}).run(t), pass, detail)
	}
}
