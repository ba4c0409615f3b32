package people

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

// flakyStore rejects updates while it is down.
type flakyStore struct {
	store.Store
	down atomic.Bool
}

func (s *flakyStore) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	if s.down.Load() {
		return store.ErrUnavailable
	}
	return s.Store.Update(ctx, d, fn)
}

func auditedPeople(t *testing.T, st store.Store) (names []string) {
	t.Helper()
	if err := st.View(t.Context(), func(tx store.ReadTx) error {
		lines, err := tx.ReadLog("audit/db", 1, 0)
		for _, line := range lines {
			var entry struct{ Detail map[string]string }
			if err := json.Unmarshal(line.Payload, &entry); err != nil {
				return err
			}
			names = append(names, entry.Detail["person"])
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return names
}

func TestEachVisitIsAuditedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st := &flakyStore{Store: embedded.OpenMemory(embedded.Options{})}
		defer func() { _ = st.Close() }()
		r := New(st, audit.New("example.org"), hclog.NewNullLogger())
		ctx, stop := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer stop()
		go func() { _ = r.Run(ctx) }()

		// beat reports a person for a while, whose connection is open, or who called when that began.
		beat := func(name string, length time.Duration, isOpen bool) {
			for start := time.Now(); time.Since(start) < length; time.Sleep(5 * time.Second) {
				age := uint32(time.Since(start).Milliseconds())
				if isOpen {
					age = 0
				}
				r.Note(Endpoint{Service: "db", ID: "a", Actor: "spiffe://example.org/svc/db"}, map[string]uint32{name: age})
			}
		}
		var want []string
		expectMore := func(step string, names ...string) {
			t.Helper()
			synctest.Wait()
			want = append(want, names...)
			if got := auditedPeople(t, st); !slices.Equal(got, want) {
				t.Fatalf("after %s, the log has %v, want %v", step, got, want)
			}
		}
		beat("web", time.Minute, false)
		expectMore("a name that is no person's")
		beat("person/alice", 70*time.Second, false)
		expectMore("one call", "person/alice")
		beat("person/alice", time.Minute, false)
		expectMore("a call after a pause", "person/alice")
		beat("admin/bob", 20*time.Minute, true)
		expectMore("a long session", "admin/bob", "admin/bob")

		st.down.Store(true)
		beat("person/carol", time.Minute, false)
		time.Sleep(time.Hour)
		st.down.Store(false)
		time.Sleep(2 * retryInterval)
		expectMore("an outage of the store", "person/carol")
	})
}
