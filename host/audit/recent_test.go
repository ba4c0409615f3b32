package audit_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

type recentRows struct {
	changes int
	gaps    []residency.Gap
}

func (r *recentRows) Flow(residency.Flow)     {}
func (r *recentRows) Gap(g residency.Gap)     { r.gaps = append(r.gaps, g) }
func (r *recentRows) Change(residency.Change) { r.changes++ }

func TestRecentReportsWhatItLeavesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := attester(t)
		archive := keeping(t, nil, a, t.TempDir(), nil)
		expect := func(when string, want int, wantComplete bool) {
			t.Helper()
			var got recentRows
			period := residency.Span{FromMS: time.Now().Add(-time.Minute).UnixMilli(), ToMS: time.Now().UnixMilli()}
			err := a.Log.Recent(t.Context(), a.Store, []string{"web", "empty"}, period, func(string) residency.Rows { return &got })
			var wantGaps []residency.Gap
			if !wantComplete {
				wantGaps = []residency.Gap{{Reason: residency.Unavailable, Risk: residency.MayCross, Span: period}}
			}
			if err != nil || got.changes != want || !slices.Equal(got.gaps, wantGaps) {
				t.Errorf("%s: %d entries, gaps %v, %v", when, got.changes, got.gaps, err)
			}
		}
		add := func(n int) {
			t.Helper()
			change := audit.Entry{Kind: residency.KindException, Actor: admin, Detail: map[string]string{"service": "web"}}
			for range n / 10 {
				update(t, a.Store, func(tx store.Tx) (err error) {
					for range 10 {
						err = errors.Join(err, a.Log.Append(tx, "web", change))
					}
					return err
				})
			}
		}
		prune := func(age time.Duration) {
			t.Helper()
			if _, err := archive.Prune(t.Context(), admin, "web", age, false); err != nil {
				t.Fatal(err)
			}
		}
		add(1200)
		expect("with too many entries", 1000, false)
		time.Sleep(time.Hour)
		expect("with only old entries", 0, true)
		add(230)
		expect("with old and new entries", 230, true)
		prune(time.Minute)
		expect("with the old entries archived", 230, true)
		prune(0)
		expect("with new entries archived", 1, false)
	})
}
