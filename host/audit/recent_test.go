package audit_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
)

func TestRecentReportsWhatItLeavesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := attester(t)
		archive := keeping(t, nil, a, t.TempDir(), nil)
		expect := func(when string, want int, wantComplete bool) {
			t.Helper()
			got, since := 0, time.Now().Add(-time.Minute).UnixMilli()
			complete, err := a.Log.Recent(t.Context(), a.Store, []string{"web", "empty"}, []string{entry(0).Kind}, since, func(string, audit.Entry) { got++ })
			if err != nil || got != want || complete != wantComplete {
				t.Errorf("%s: %d entries, complete %t, %v", when, got, complete, err)
			}
		}
		prune := func(age time.Duration) {
			t.Helper()
			if _, err := archive.Prune(t.Context(), admin, "web", age, false); err != nil {
				t.Fatal(err)
			}
		}
		fill(t, a, "web", 1200)
		expect("with too many entries", 1000, false)
		time.Sleep(time.Hour)
		expect("with only old entries", 0, true)
		fill(t, a, "web", 230)
		expect("with old and new entries", 230, true)
		prune(time.Minute)
		expect("with the old entries archived", 230, true)
		prune(0)
		expect("with new entries archived", 1, false)
	})
}
