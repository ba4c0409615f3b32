package redis

import (
	"errors"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

func viewOf(ip, epoch, state string) *sentinelView {
	return parseSentinelView(map[string]string{"ip": ip, "port": "1", "config-epoch": epoch, "failover-state": state})
}

func TestChooseMasterDuringAFailover(t *testing.T) {
	const failover, outdated = "failover", "outdated"
	old := viewOf("old", "1", "")
	var history sentinelHistory
	now := time.Now()
	for _, step := range []struct {
		name  string
		after time.Duration
		views []*sentinelView
		want  string
	}{
		{"a Sentinel fails", 0, []*sentinelView{nil, old}, "old:1"},
		{"election", 0, []*sentinelView{old, viewOf("old", "1", "wait_start")}, "old:1"},
		{"promotion", 0, []*sentinelView{old, viewOf("old", "1", "wait_promotion")}, failover},
		{"stalled promotion", promotionLimit, []*sentinelView{old, viewOf("old", "1", "wait_promotion")}, "old:1"},
		{"aborted", 0, []*sentinelView{old, old}, "old:1"},
		{"second attempt", 0, []*sentinelView{old, viewOf("old", "1", "send_slaveof_noone")}, failover},
		{"only the leader knows", 0, []*sentinelView{old, viewOf("old", "2", "reconf_slaves")}, failover},
		{"the leader is listed first", 0, []*sentinelView{viewOf("old", "2", "reconf_slaves"), viewOf("new", "2", "")}, "new:1"},
		{"only a stale Sentinel responds", time.Second, []*sentinelView{old, nil}, outdated},
		{"a stale Sentinel promotes", 0, []*sentinelView{viewOf("old", "1", "wait_promotion"), viewOf("new", "2", "")}, "new:1"},
		{"reconfigured Sentinels", epochRetention, []*sentinelView{viewOf("other", "0", "")}, "other:1"},
	} {
		now = now.Add(step.after)
		master, err := history.choose(newestViews(step.views), now)
		got := master.addr
		if errors.Is(err, errFailover) {
			got = failover
		} else if err != nil {
			got = outdated
		}
		if got != step.want {
			t.Errorf("%s: got %s, want %s", step.name, got, step.want)
		}
	}
}

func TestNewMasterInheritsARevision(t *testing.T) {
	origin := &link{id: "g", runID: "a", first: 1}
	next := &link{id: "g", runID: "b", kept: 10, first: 13 + jump}
	for _, tt := range []struct {
		name     string
		master   *link
		revision uint64
		want     string
	}{
		{"same master", &link{id: "g", runID: "a", first: 1}, 12, "kept"},
		{"replicated", next, 10, "kept"},
		{"not replicated", next, 11, "lost"},
		{"written on the new master", next, next.first, "kept"},
		{"two failovers", &link{id: "g", runID: "c", kept: 12 + jump, first: 13 + 2*jump}, 11, "unknown"},
		{"adopted", &link{id: "h", runID: "b", kept: 10, first: 13 + jump}, 10, "unknown"},
	} {
		got := "kept"
		err := tt.master.inherits(origin, tt.revision)
		if errors.Is(err, errLost) {
			got = "lost"
		} else if errors.Is(err, store.ErrUnavailable) {
			got = "unknown"
		}
		if got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
