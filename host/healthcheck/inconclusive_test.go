package healthcheck_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

var noSecret = healthcheck.Report{Result: controlplanev1.HealthObservation_RESULT_INCONCLUSIVE, Detail: "unknown secret"}

// poll lets the checkers claim once a second, in order. It returns how many checks each made.
func (d *desk) poll(duration time.Duration, result func(checker, id string) healthcheck.Report, checkers ...string) map[string]int {
	d.t.Helper()
	made := map[string]int{}
	for range duration / time.Second {
		d.advance(time.Second)
		for _, id := range checkers {
			if strings.HasPrefix(id, healthcheck.InsidePrefix) {
				for _, task := range d.claim(healthcheck.Claim{Checker: id}) {
					d.report(id, report(task, result(id, task.ID)))
					made[id]++
				}
				continue
			}
			for _, task := range d.outside(id) {
				d.tell(id, []healthcheck.Task{task}, result(id, task.ID))
				made[id]++
			}
		}
		d.look()
	}
	return made
}

func TestInconclusiveTaskIsHandedOver(t *testing.T) {
	for _, checkers := range [][]string{{"unable", "host-1"}, {"unable", "able", "host-1"}, {"unable", "unable2", "unable3", "host-1"}} {
		t.Run(strings.Join(checkers, ","), func(t *testing.T) {
			d := newDesk(t)
			d.fleet.put("web", 1, "a", "b", "c")
			d.look()
			for _, id := range checkers[:len(checkers)-1] {
				d.register(id, 10, "http")
			}
			down, repaired := "a", false
			result := func(checker, id string) healthcheck.Report {
				switch {
				case strings.HasPrefix(checker, "unable") && !repaired:
					return noSecret
				case id == down:
					return healthcheck.Report{Result: bad}
				}
				return healthcheck.Report{Result: good}
			}
			d.poll(70*time.Second, result, checkers...)
			if out := d.fleet.out("web"); len(out) != 1 {
				t.Errorf("ejected %v, want a", out)
			}
			if got := d.broker.Alarms(); len(got) != 1 || !strings.Contains(got[0], "checker unable on a: unknown secret") {
				t.Errorf("alarms: %q", got)
			}
			down = ""
			d.poll(2*time.Minute, result, checkers...)
			if out := d.fleet.out("web"); len(out) != 0 {
				t.Errorf("%v recovered, but is still ejected", out)
			}
			repaired = true
			if made := d.poll(2*time.Minute, result, checkers...); made["host-1"] > 0 || len(d.broker.Alarms()) > 0 {
				t.Errorf("after the repair, the checks were %v and the alarms %q", made, d.broker.Alarms())
			}
		})
	}
}

func TestInconclusiveEverywhere(t *testing.T) {
	d := newDesk(t)
	d.fleet.put("web", 1, "a")
	d.look()
	result := func(string, string) healthcheck.Report { return noSecret }
	d.claim(healthcheck.Claim{Checker: "host-2"}) // connects before the task is due
	made := d.poll(29*time.Second, result, "host-1", "host-2")
	if made["host-1"] != 3 || made["host-2"] != 3 || len(d.broker.Alarms()) > 0 {
		t.Errorf("in 29 s, the checks were %v and the alarms %q; want one each per 10 s, and none", made, d.broker.Alarms())
	}
	d.poll(5*time.Second, result, "host-1", "host-2")
	if got := d.broker.Alarms(); len(got) != 1 || !strings.Contains(got[0], "checker host-1 on a: unknown secret") {
		t.Errorf("alarms after 34 s: %q", got)
	}
	d.fleet.remove("web", "a")
	d.poll(2*time.Minute, result, "host-1", "host-2")
	if got := d.broker.Alarms(); len(got) > 0 {
		t.Errorf("alarms after the target left: %q", got)
	}
}
