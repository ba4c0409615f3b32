package forward

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestFullTableOfReportsAcceptsMore(t *testing.T) {
	b := clientBans{lists: map[sessionKey]*banList{}}
	ids := make([]string, maxSiteReports/8)
	for i := range ids {
		ids[i] = fmt.Sprint(i)
	}
	modest, heavy := sessionKey{client: "modest"}, sessionKey{client: "heavy"}
	b.add(modest, "a.example", ids[:1], time.Hour)
	for i := range 12 {
		site := fmt.Sprint(i, ".example")
		if !b.add(heavy, site, ids, time.Hour) || b.of(heavy)[clientBan{"0", site}].IsZero() {
			t.Fatalf("report %d was lost", i)
		}
	}
	if n := len(b.of(heavy)); n >= maxSiteReports || n+1 != b.size || len(b.of(modest)) != 1 {
		t.Errorf("the lists have %d and %d bans, counted as %d", n, len(b.of(modest)), b.size)
	}
}

func TestReportsOfPausesAreLimitedAndKeepBans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, client := clientBans{lists: map[sessionKey]*banList{}}, sessionKey{client: "crawler"}
		b.add(client, "a.example", []string{"1"}, time.Hour)
		accepted := 0
		for range 2 * pauseBurst {
			if b.allowPause(client) {
				accepted++
			}
		}
		time.Sleep(time.Minute)
		b.prune()
		if accepted != pauseBurst || len(b.of(client)) != 1 {
			t.Errorf("%d reports were accepted, and the client's bans are %v", accepted, b.of(client))
		}
	})
}
