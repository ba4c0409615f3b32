package forward

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/sdk/worker/target"
)

func TestOnlySiteFails(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(1e9+seconds, 0) }
	for _, tc := range []struct {
		name              string
		otherServed, asks int64 // the site was last served at 0
		otherIsTunnel     bool
		want              bool
	}{
		{"the site stopped alone", 30, 31, false, true},
		{"both stopped together", 2, 31, false, false},
		{"the other has stopped since", 30, 100, false, false},
		{"only tunnels work", 30, 31, true, false},
	} {
		site := reachability{tables: new(servedTables), routing: tc.name, site: target.Target{Name: "shop.example", Port: 80}}
		other := site
		other.site.Name, other.tunnel = "news.example", tc.otherIsTunnel
		site.served("p", at(0))
		other.served("p", at(tc.otherServed))
		if got := site.onlySiteFails(at(tc.asks)); got != tc.want {
			t.Errorf("%s: got %v", tc.name, got)
		}
	}
}
