package healthcheck_test

import (
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
)

func TestHostsRepeatWhatFailsAtATunnelsPort(t *testing.T) {
	d := newDesk(t)
	d.fleet.put("web", 1, "a", "b", "c")
	scope := d.fleet.scopes["web"]
	scope.Forwards = true
	for id, target := range scope.targets {
		target.Tunnel = true
		scope.targets[id] = target
	}
	d.look()
	d.register("outside", 10, "http")
	d.poll(5*time.Minute, func(checker, id string) healthcheck.Report {
		if checker == "outside" || id == "a" {
			return healthcheck.Report{Result: bad}
		}
		return healthcheck.Report{Result: good}
	}, "outside", "host-1")
	if out := d.fleet.out("web"); !slices.Equal(out, []string{"a"}) {
		t.Errorf("ejected %v, want a", out)
	}
}
