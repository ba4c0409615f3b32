package forward_test

import (
	"bufio"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestLongPauseSlowsAClientThatIgnoresIt(t *testing.T) {
	t.Parallel()
	s := startGuarded(t, 1, waitFor(time.Second), always(slowDown))
	s.do(getShop)
	began := time.Now()
	got := s.do(getShop)
	after, _ := strconv.Atoi(got.header.Get("Retry-After"))
	if time.Since(began) < time.Second {
		t.Error("the gateway answered before the routing's wait was over")
	}
	if got.status != 429 || after >= 600 || s.seen.Load() != 1 {
		t.Errorf("got %+v, and the site saw %d requests", got, s.seen.Load())
	}
}

func TestHeldRequestEndsWithItsClient(t *testing.T) {
	t.Parallel()
	s := startGuarded(t, 1, waitFor(time.Minute), always(slowDown))
	s.do(getShop)
	conn := s.dial()
	_, _ = io.WriteString(conn, getShop)
	_ = conn.CloseWrite()
	if line, err := bufio.NewReader(conn).ReadString('\n'); err == nil {
		t.Errorf("a client that had left got %q", line)
	}
	systest.Until(t, "the wait to end", func() bool { return s.Stats.Waiting.Load() == 0 })
}

func TestRequestReturnsToTheProxyThatItWaitedFor(t *testing.T) {
	t.Parallel()
	var asked [8]atomic.Bool
	s := startGuarded(t, len(asked), waitFor(time.Minute), func(exit int, _ *http.Request) string {
		if asked[exit].CompareAndSwap(false, true) {
			return "429 No\r\nRetry-After: 1"
		}
		return "200 OK"
	})
	if got := s.do(getShop); got.status != 200 || s.seen.Load() != 4 {
		t.Errorf("got %+v after %d requests at the site", got, s.seen.Load())
	}
}

// The working exit is at its rate whenever a retry needs it, while the refused ones are free.
func TestRetryWaitsForAWorkingProxy(t *testing.T) {
	t.Parallel()
	for _, refusal := range []string{"403 No", "502 No", slowDown} {
		s := startGuarded(t, 3, func(r *rule) {
			waitFor(time.Minute)(r)
			r.SiteRequests, r.SitePeriod = 1, 200*time.Millisecond
		}, func(exit int, q *http.Request) string {
			if exit == 0 || q.URL.Path == "/first" {
				return "200 OK"
			}
			return refusal
		})
		s.do(shopRequest("GET", "/first"))
		for i := range 6 {
			if got := s.do(shopRequest("GET", "/"+strconv.Itoa(i))); got.status != 200 {
				t.Errorf("%.3s: page %d got %d", refusal, i, got.status)
			}
		}
	}
}

func TestReportsOfPausesKeepUpWithACrawl(t *testing.T) {
	s := startGuarded(t, 2, nil, always("200 OK"))
	proxy := "&proxy=" + s.rule.proxies[0].id
	for i := range 200 {
		if got := s.do(banAs(":", "status=429&retry_after=600&url=https://"+strconv.Itoa(i)+".example/"+proxy)); got.status != 200 {
			t.Fatalf("report %d got %+v", i, got)
		}
	}
	if got := s.do(banAs(":", "url=https://shop.example/"+proxy)); got.status != 200 {
		t.Errorf("the report of a ban got %+v", got)
	}
}
