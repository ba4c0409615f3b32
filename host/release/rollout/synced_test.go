package rollout_test

import (
	"maps"
	"testing"
)

const (
	gatedStable = "update v1; up v1 v1 v1 v1; "
	gatedCanary = gatedStable + "update v1 v2; up v2; wait 3; "
)

func TestGatedCanaries(t *testing.T) {
	const joined, capped = "update v1 v2 with joined_proxies: 2; ", "update v1 v2 with share_limit: 2000; "
	runScripts(t, map[string]string{
		"joined proxies": gatedCanary + joined + "split v2=1500 v1=8500; reply traffic_basis_points:500; PROMOTE_STEP; split v2=5000 v1=5000; " +
			joined + "reply traffic_basis_points:1666; update v1 v2; split v2=2000 v1=8000; audited variant.sync 2",
		"joined after the verdict": gatedCanary + joined + "PROMOTE_ALL; split v2=2000 v1=8000",
		"merged steps":             gatedStable + capped + "up v2; wait 3; " + capped + "reply step 1 of 2; PROMOTE_STEP; PROMOTE_STEP; v2 is SERVING PROMOTED",
		"chosen steps":             gatedStable + "template step: 1m; " + capped + "up v2; wait 3; " + capped + "reply step 1 of 4",
		"a slow replacement":       gatedCanary + "down v2; wait 300; up v2; wait 3; v2 is ROLLING_OUT",
		"no replacement":           gatedCanary + "down v2; wait 590; v2 is ROLLING_OUT; wait 20; audited rollout.rollback 1",
		"a replacement crashes":    gatedCanary + "down v2; wait 30; crash v2; wait 40; audited rollout.rollback 1",
		"zero replicas":            gatedCanary + "update v1 v2 with scaled_to_zero: true; down v2; wait 900; update v1 v2; wait 60; up v2; v2 is ROLLING_OUT",
	})
}

func TestCanaryControl(t *testing.T) {
	control := func(fields string) string { return "update v1 v2 with control {" + fields + "}; " }
	skip, settings, accept := control("skip: true"), control(`settings: "steps: [10, 100]"`), control(`accept: "not-found:GET /a"`)
	scripts := map[string]string{
		"skip":                 gatedStable + skip + skip + "v2 is SERVING PROMOTED; wait 5; audited rollout.start 1",
		"skip a running one":   gatedCanary + skip + "v2 is SERVING PROMOTED",
		"skip a rejected one":  gatedCanary + "ROLLBACK; " + skip + "reply has already failed; audited quarantine.lift 0",
		"an operator's pause":  gatedCanary + "PAUSE; " + skip + "reply an operator; " + settings + "v2 is ROLLING_OUT; audited rollout.supersede 0",
		"an admin's check":     "auto on; " + gatedCanary + skip + "reply would override the check; v2 is ROLLING_OUT",
		"new settings":         gatedCanary + settings + "v2 is HELD; wait 3; split v2=1000 v1=9000; " + control(`settings: "{steps: [10%, 100]} # the same"`) + "audited rollout.supersede 1",
		"invalid settings":     gatedCanary + control(`settings: "step: soon"`) + "wait 3; v2 is HELD: settings were rejected; " + settings + "wait 3; v2 is ROLLING_OUT",
		"settings with checks": gatedStable + control(`settings: "analysis: []"`) + "reply only in the service's template",
		"accept":               gatedCanary + accept + accept + "audited difference.accept 1",
		"a manual rollback":    gatedCanary + "ROLLBACK; " + accept + "audited quarantine.lift 0",
		"accept nonsense":      gatedCanary + control(`accept: "everything"`) + "reply must be SYMPTOM; audited difference.accept 0",
		"accept a failure":     gatedCanary + "template failure_statuses: [404]; " + accept + "reply would override; audited difference.accept 0",
	}
	const promoted, acceptLater = gatedCanary + "PROMOTE_ALL; ", `update v2 with control {accept: "not-found:GET /a"}; `
	maps.Copy(scripts, map[string]string{
		"accept after the promotion": promoted + acceptLater + acceptLater + "audited difference.accept 1; reply not-found:GET /a",
		"accept is left over": gatedCanary + accept + "PROMOTE_ALL; " + acceptLater + "update v2 v3; up v3; wait 3; ROLLBACK; " +
			acceptLater + "audited difference.accept 1",
		"accept nonsense later":  promoted + `update v2 with control {accept: "everything"}; reply must be SYMPTOM; audited difference.accept 0`,
		"accept a failure later": promoted + "template failure_statuses: [404]; " + acceptLater + "reply would override; audited difference.accept 0",
		"accept after a late rollback": promoted + "update v2; ROLLBACK; " + acceptLater +
			"reply does not have all traffic; audited difference.accept 0; v2 is QUARANTINED ROLLED_BACK",
	})
	for _, safeguard := range []string{"steps: [{percent: 100, approve: true}]", "max_error: 5", "min_requests: 20", "max_latency: 1s", "routes: [a=/a]", "max_crashes: 0"} {
		scripts[safeguard] = gatedStable + "template " + safeguard + "; " + skip + "reply would override; " + settings + "reply would override; up v2; wait 3; v2 is HELD"
	}
	runScripts(t, scripts)
}
