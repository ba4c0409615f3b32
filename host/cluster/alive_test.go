package cluster

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// losses is a store with hosts, in virtual time. It can pretend to have been adopted.
type losses struct {
	store.Store
	t        *testing.T
	log      *audit.Log
	began    time.Time
	adoption *store.Adoption
	gaps     []string
}

func withLosses(t *testing.T, test func(l *losses)) {
	synctest.Test(t, func(t *testing.T) {
		l := &losses{Store: embedded.OpenMemory(embedded.Options{}), t: t, log: audit.New("example.org"), began: time.Now()}
		defer l.Close()
		test(l)
	})
}

func (l *losses) Info() store.Info {
	info := l.Store.Info()
	info.Adoption = l.adoption
	return info
}

func (l *losses) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *losses) node(id string) *Node {
	return New(Options{Store: l, Audit: l.log, HostID: id, TrustDomain: "example.org"})
}

func (l *losses) start(id string) (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	go func() { _ = l.node(id).RunAlive(ctx) }()
	synctest.Wait()
	return func() {
		cancel()
		synctest.Wait()
	}
}

func (l *losses) runFor(d time.Duration) {
	stop := l.start("a")
	time.Sleep(d)
	stop()
}

func (l *losses) defineRegion() {
	l.must(l.Update(l.t.Context(), store.Hard, func(tx store.Tx) error {
		table, err := (*regions.Table)(nil).With("eu-west", &donav1.Region{Name: "eu-west"}, tx.Now())
		if err != nil {
			return err
		}
		return table.Save(tx, false)
	}))
}

func (*losses) Flow(residency.Flow)     {}
func (*losses) Change(residency.Change) {}

func (l *losses) Gap(g residency.Gap) {
	from := time.UnixMilli(g.FromMS).Sub(l.began).String()
	if g.FromMS == 1 {
		from = "the beginning"
	}
	l.gaps = append(l.gaps, fmt.Sprintf("%s %s from %s to %s", g.Reason, g.Risk, from, time.UnixMilli(g.ToMS).Sub(l.began)))
}

func (l *losses) expect(want ...string) {
	l.t.Helper()
	l.must(l.log.Summarize(l.t.Context(), l, ""))
	var lines []store.LogEntry
	l.must(l.View(l.t.Context(), func(tx store.ReadTx) (err error) {
		lines, err = tx.ReadLog("audit/"+audit.HostChain, 1, 0)
		return err
	}))
	l.gaps = nil
	for _, line := range lines {
		var entry residency.Entry
		l.must(entry.Parse(line.Seq, line.Payload))
		l.must(residency.Read(&entry, l))
	}
	if !slices.Equal(l.gaps, want) {
		l.t.Errorf("got the gaps %q, want %q", l.gaps, want)
	}
}

func TestTimeBeforeAnUpgradeIsAGap(t *testing.T) {
	withLosses(t, func(l *losses) {
		l.defineRegion()
		l.must(l.Update(l.t.Context(), store.Hard, func(tx store.Tx) error { return tx.Delete(regions.HistoryKey) }))
		time.Sleep(time.Hour)
		l.runFor(time.Minute)
		l.runFor(time.Minute)
		l.expect("earlier_release crossing from the beginning to 1h0m0s")
	})
}

func TestTimeWithoutAHostIsAGap(t *testing.T) {
	withLosses(t, func(l *losses) {
		l.runFor(time.Second)
		time.Sleep(59 * time.Second) // no region exists
		l.defineRegion()
		stopB := l.start("b")
		l.runFor(time.Minute)
		time.Sleep(time.Minute + time.Second) // the other host runs
		stopB()
		time.Sleep(9 * time.Second) // a quick restart
		l.runFor(time.Second)
		l.expect()
		time.Sleep(49 * time.Second)
		l.runFor(time.Minute)
		l.expect("no_host uncounted from 3m10s to 4m0s")
	})
}

func TestLossIsDatedFromTheLastSurvivingWrite(t *testing.T) {
	for name, lose := range map[string]func(*losses){
		"restore":  func(l *losses) { l.must(l.node("a").RecordRestore(l.t.Context())) },
		"adoption": func(l *losses) { l.adoption = &store.Adoption{Generation: 2, Actor: "admin", Found: "older data"} },
	} {
		t.Run(name, func(t *testing.T) {
			withLosses(t, func(l *losses) {
				l.defineRegion()
				l.runFor(61 * time.Second)
				time.Sleep(59 * time.Second)
				lose(l)
				l.runFor(time.Minute)
				l.expect("store_adopted crossing from 1m0s to 2m0s")
			})
		})
		t.Run(name+" of nothing", func(t *testing.T) {
			withLosses(t, func(l *losses) {
				time.Sleep(time.Minute)
				lose(l)
				l.runFor(time.Minute)
				l.expect("store_adopted crossing from the beginning to 1m0s")
			})
		})
	}
}

func TestRestoreIsDatedAlthoughAnotherHostStartedFirst(t *testing.T) {
	withLosses(t, func(l *losses) {
		l.defineRegion()
		l.runFor(61 * time.Second)
		time.Sleep(9 * time.Second)
		l.runFor(50 * time.Second)
		l.must(l.node("b").heartbeat(l.t.Context(), "", nil))
		l.must(l.node("a").RecordRestore(l.t.Context()))
		l.expect("store_adopted crossing from 1m0s to 2m0s")
	})
}

func TestRestoreByAnEarlierReleaseIsAGap(t *testing.T) {
	withLosses(t, func(l *losses) {
		write := func(tx store.Tx) error {
			return l.log.Append(tx, audit.HostChain, audit.Entry{Kind: "store.release", Actor: "admin"})
		}
		l.defineRegion()
		l.must(l.Update(l.t.Context(), store.Hard, func(tx store.Tx) error { return tx.Delete(regions.HistoryKey) }))
		for range 5 {
			time.Sleep(time.Minute)
			l.must(l.Update(l.t.Context(), store.Hard, write))
		}
		time.Sleep(55 * time.Minute)
		l.must(l.Update(l.t.Context(), store.Hard, write)) // the restoring host starts
		time.Sleep(time.Second)
		l.must(l.Update(l.t.Context(), store.Hard, func(tx store.Tx) error {
			return store.Save(tx, restoredKey, &statev1.Restored{SinceMs: tx.Now().UnixMilli()})
		}))
		time.Sleep(time.Hour)
		l.must(l.Update(l.t.Context(), store.Hard, write))
		l.runFor(time.Minute)
		l.runFor(time.Minute)
		l.expect("earlier_release crossing from the beginning to 2h0m1s", "store_adopted crossing from 5m0s to 1h0m1s")
	})
}
