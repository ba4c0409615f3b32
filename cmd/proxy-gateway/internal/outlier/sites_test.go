package outlier

import (
	"fmt"
	"slices"
	"testing"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

func TestTablesOfSitesAreBounded(t *testing.T) {
	routing := &worker.Routing{Name: "all", BanDuration: time.Hour}
	d := New(Config{BanBySite: true}, func(*worker.Routing) []string { return []string{"a", "b", "c"} })
	request := func(site target.Target, succeeded string, failed ...string) {
		res := &Result{Routing: routing, Advice: &Advice{}, Site: site, Target: site, Page: 1, ProxyID: succeeded, Proof: succeeded != ""}
		for _, id := range failed {
			o := worker.Outcome{ProxyID: id, Routing: "all", TargetHost: site.Name, Stage: controlplanev1.Outcome_STAGE_RESPONSE_HEADERS}
			res.Failures = append(res.Failures, Failure{Outcome: o, Cause: Ban, Target: site})
		}
		d.Record(res)
	}
	busy := target.Target{Name: "busy.example", Port: 80}
	request(busy, "b", "a")
	const extra = 10_000
	for i := range MaxSiteBans + extra {
		site := target.Target{Name: fmt.Sprint(i, ".example"), Port: 80}
		request(site, "b", "a")
		request(site, "", "b", "c")
		request(site, "", "c")
		for _, site := range []target.Target{site, busy} {
			if got := d.SiteBans(routing, site.Name); !slices.Equal(got, []string{"a"}) {
				t.Fatalf("after %d sites, %v has banned %v", i, site, got)
			}
		}
	}
	got := []int{int(d.Ejected()), len(d.sites), len(d.records), len(d.detours), int(d.Evicted())}
	if want := []int{MaxSiteBans, MaxSiteBans, MaxSiteBans, maxDetours, extra + 1}; !slices.Equal(got, want) {
		t.Errorf("the sizes are %v, want %v", got, want)
	}
	if d.suspects != maxSuspects && d.suspects != maxSuspects-1 { // a site's two suspects are dropped together
		t.Errorf("%d suspects are kept, want %d", d.suspects, maxSuspects)
	}
	d.Retain(func(string, uint32) bool { return false })
	if d.Ejected() != 0 || len(d.sites) != 0 {
		t.Errorf("%d bans at %d sites outlive their proxy", d.Ejected(), len(d.sites))
	}
}
