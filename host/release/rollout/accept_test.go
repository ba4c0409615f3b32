package rollout_test

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// runAccept executes the commands of a script that concern differences, and reports whether verb is one.
func (r *releases) runAccept(verb, arg string) bool {
	switch verb {
	case "accept": // VARIANT DIFFERENCE
		variant, difference, _ := strings.Cut(arg, " ")
		_, err := r.c.Control(r.ctx, "local:dev", &donav1.ControlRolloutRequest{
			Service: svc, Action: donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE, Variant: variant, Differences: []string{difference},
		})
		r.must(err)
	case "accepted":
		if got := cmp.Or(strings.Join(r.status().Accepted, " "), "nothing"); got != arg {
			r.t.Fatalf("accepted: got %s, want %s", got, arg)
		}
	case "warned": // part of the service's warnings
		r.view(func(tx store.ReadTx) error {
			warnings, err := r.c.CheckWarnings(tx, svc)
			if got := cmp.Or(strings.Join(warnings, "\n"), "nothing"); !strings.Contains(got, arg) {
				r.t.Errorf("warnings: got %s, want %s", got, arg)
			}
			return err
		})
	case "rehearsal": // the differences that it finds
		found := strings.Fields(arg)
		evidence, err := json.Marshal(map[string][]string{"accept": found})
		r.must(err)
		r.analyzer.say(rehearse.CheckName, rollout.Measurement{Verdict: rollout.Breach, Differences: found, Evidence: evidence})
		r.analyzer.mu.Lock()
		defer r.analyzer.mu.Unlock()
		r.analyzer.check[rehearse.Provider], r.analyzer.own[rehearse.Provider] = nil, true
	default:
		return false
	}
	return true
}

func TestInheritedDifferences(t *testing.T) {
	const accepted = "auto on; up v1; accept v2 slow:/a; up v2; "
	const v3, v4 = "up v3; wait 3; ", "up v4; wait 3; "
	runScripts(t, map[string]string{
		"two later versions":     accepted + "wait 3; accept v3 slow:/b; " + v3 + v4 + "accepted slow:/a slow:/b",
		"from one that waits":    accepted + v3 + "accepted slow:/a",
		"another attempt":        accepted + "wait 3; " + v3 + "ROLLBACK; LIFT_QUARANTINE v3; wait 3; v3 is ROLLING_OUT; accepted slow:/a",
		"stable has changed":     accepted + "wait 3; " + v3 + "PROMOTE_ALL; " + v4 + "accepted nothing",
		"after a rollback":       accepted + "wait 3; ROLLBACK; " + v3 + "accepted nothing",
		"not from a later one":   "auto on; up v1; accept v4 slow:/a; " + v3 + "accepted nothing",
		"in a rolling update":    gatedCanary + "accept v2 slow:/a; update v1 v3; " + v3 + "v3 is ROLLING_OUT; accepted slow:/a",
		"not from a former list": "auto on; up v1; template accept: [slow:/a]; " + v3 + "template accept: []; accepted slow:/a; " + v4 + "accepted nothing",
	})
}

func TestAcceptListWarnings(t *testing.T) {
	const listed = "auto on; up v1; template accept: [slow:/a]; "
	runScripts(t, map[string]string{
		"not released yet": listed + "up v2; wait 3; ROLLBACK; warned nothing",
		"obsolete":         listed + "release v2; warned v2 was already promoted; up v3; wait 3; up v4; wait 3; warned to come: slow:/a; accepted slow:/a",
		"removed":          listed + "release v2; template accept: [slow:/b]; warned nothing",
		"after going back": listed + "release v2; ROLLBACK; warned nothing",
	})
}

func TestAcceptInAnnotations(t *testing.T) {
	control := func(fields string) string { return "update v1 v2 with control {" + fields + "}; " }
	list, short := control(`settings: "accept: [denied:/a/**]"`), control(`settings: "accept: [denied:/a/b]"`)
	const rolledBack = gatedStable + "rehearsal denied:/a/b denied:/a/c; template rehearse: true; update v1 v2; up v2; wait 6; audited rollout.rollback 1; "
	runScripts(t, map[string]string{
		"adds to the template": gatedStable + "template accept: [slow:/b]; " + list + "up v2; wait 3; accepted denied:/a/** slow:/b",
		"keeps an approval":    gatedStable + "template steps: [{percent: 100, approve: true}]; " + list + "up v2; wait 3; " + list + "reply approval:true; accepted denied:/a/**",
		"with other settings":  gatedStable + "template max_error: 5; " + control(`settings: "{accept: [slow:/a], step: 1s}"`) + "reply would override",
		"failure statuses":     gatedStable + "template failure_statuses: [404]; " + list + "reply would override failure_statuses",
		"retries once":         rolledBack + list + "wait 9; " + list + "audited quarantine.lift 1; audited rollout.rollback 2",
		"an incomplete list":   rolledBack + short + "reply not accepted: denied:/a/c; audited quarantine.lift 0",
		"a partial acceptance": rolledBack + control(`accept: "denied:/a/b"`) + "reply not accepted: denied:/a/c; audited quarantine.lift 0",
		"a manual rollback":    gatedCanary + "ROLLBACK; " + list + "audited quarantine.lift 0",
	})
}
