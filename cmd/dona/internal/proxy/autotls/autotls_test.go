package autotls

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const day = 24 * time.Hour

// rejectingCA counts and rejects every order, in virtual time. The proxy's tests use Pebble.
type rejectingCA struct {
	status     int
	retryAfter func() string // optional
	orders     atomic.Int32
}

func (ca *rejectingCA) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Replay-Nonce", "nonce")
	switch req.URL.Path {
	case "/dir":
		fmt.Fprint(w, `{"newNonce": "https://ca.test/nonce", "newAccount": "https://ca.test/account", "newOrder": "https://ca.test/order"}`)
	case "/account":
		w.Header().Set("Location", "https://ca.test/account/1")
		fmt.Fprint(w, `{"status": "valid"}`)
	case "/order":
		ca.orders.Add(1)
		if ca.retryAfter != nil {
			w.Header().Set("Retry-After", ca.retryAfter())
		}
		w.WriteHeader(ca.status)
		fmt.Fprint(w, `{"type": "urn:ietf:params:acme:error:unauthorized", "detail": "not today"}`)
	}
	return w.Result(), nil
}

func (ca *rejectingCA) run(t *testing.T, test func(*testing.T, *Manager)) {
	original := http.DefaultTransport
	http.DefaultTransport = ca
	defer func() { http.DefaultTransport = original }()
	synctest.Test(t, func(t *testing.T) {
		m, err := New(t.Context(), Config{Dir: t.TempDir(), URL: "https://ca.test/dir"}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		m.Start(t.Context())
		m.Update([]string{"shop.test"}, nil)
		test(t, m)
	})
}

func (ca *rejectingCA) expectOrders(t *testing.T, during time.Duration, want int32) {
	t.Helper()
	time.Sleep(during)
	synctest.Wait()
	if got := ca.orders.Swap(0); got != want {
		t.Errorf("%d orders in %s, want %d", got, during, want)
	}
}

func TestRetriesBackOffToOnceADay(t *testing.T) {
	ca := &rejectingCA{status: http.StatusForbidden}
	ca.run(t, func(t *testing.T, m *Manager) {
		ca.expectOrders(t, time.Hour, 3)
		ca.expectOrders(t, 2*day, 5)
		ca.expectOrders(t, 100*day, 100)
		if s := m.Statuses()[0]; !s.Expires.IsZero() || !strings.Contains(fmt.Sprint(s.Problem), "not today") {
			t.Errorf("the status is %+v", s)
		}
		m.Update([]string{"shop.test"}, nil)
		ca.expectOrders(t, time.Second, 1)
		m.Update(nil, nil)
		ca.expectOrders(t, 10*day, 0)
	})
}

func TestRetryAfter(t *testing.T) {
	for _, ca := range []*rejectingCA{
		{status: http.StatusTooManyRequests, retryAfter: func() string { return "259200" }},
		{status: http.StatusServiceUnavailable, retryAfter: func() string { return time.Now().Add(3 * day).UTC().Format(http.TimeFormat) }},
	} {
		ca.run(t, func(t *testing.T, m *Manager) {
			ca.expectOrders(t, day, 1)
			m.Update([]string{"shop.test"}, nil)
			ca.expectOrders(t, 2*day-time.Second, 0)
			ca.expectOrders(t, time.Second, 1)
		})
	}
}

func TestCorruptAccountKey(t *testing.T) {
	ca := &rejectingCA{status: http.StatusForbidden}
	ca.run(t, func(t *testing.T, m *Manager) {
		ca.expectOrders(t, time.Second, 1)
		if err := m.store.Put(t.Context(), accountKeyName, nil); err != nil {
			t.Fatal(err)
		}
		ca.expectOrders(t, time.Hour, 0)
		if problem := fmt.Sprint(m.Statuses()[0].Problem); !strings.Contains(problem, accountKeyName+" is corrupt") {
			t.Errorf("the problem is %q", problem)
		}
	})
}
