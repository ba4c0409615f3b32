package session_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// failingOver reports a failover that kept every record.
type failingOver struct {
	store.Store
	first atomic.Uint64
}

func (s *failingOver) Info() store.Info { return store.Info{First: s.first.Load()} }

func TestHeardRequiresAFreshHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st := &failingOver{Store: embedded.OpenMemory(embedded.Options{})}
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		defer func() { must(st.Close()) }()
		expect := func(when string, reg *session.Registry, want string) {
			t.Helper()
			must(st.View(t.Context(), func(tx store.ReadTx) error {
				heard, err := reg.Heard(tx, "checkout", []string{"a", "b", "unknown"})
				if got := strings.Join(heard, " "); got != want {
					t.Errorf("%s: heard %q, want %q", when, got, want)
				}
				return err
			}))
		}
		renew := func(s *session.Stream) { must(s.Beat(t.Context(), session.Report{}, &donav1.EndpointHeartbeat{})) }

		r := newRig(t, st)
		r.stop() // nothing expires, as while removals are frozen
		a, b := r.register("a"), r.register("b")
		expect("after registering", r.reg, "a b")

		must(st.View(t.Context(), func(tx store.ReadTx) error {
			st.first.Store(tx.Revision() + 1)
			return nil
		}))
		renew(a)
		expect("after a failover", r.reg, "a")

		other, err := session.New(session.Options{Store: st, Plane: r.plane, PlaneName: "service", Host: "other", Shared: true})
		must(err)
		must(other.Start(t.Context()))
		renew(b)
		expect("on a host that started later", other, "b")

		_, err = b.End(t.Context(), session.ByHost)
		must(err)
		expect("without a stream", r.reg, "a")

		time.Sleep(ttl)
		expect("after missed heartbeats", r.reg, "")
	})
}
