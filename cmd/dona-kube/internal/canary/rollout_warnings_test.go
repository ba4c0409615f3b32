package canary

import (
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// expectWarning requires one Warning that matches a pattern, or none if the pattern is empty.
func expectWarning(t *testing.T, p plan, pattern string) {
	t.Helper()
	got := describeNotices(p)
	count := len(regexp.MustCompile("(?m)^Warning ").FindAllString(got, -1))
	if count != min(len(pattern), 1) || !regexp.MustCompile(pattern).MatchString(got) || strings.Contains(got, "dona run") {
		t.Errorf("got %q, want %q", got, pattern)
	}
}

func TestEveryWarningIsAnEvent(t *testing.T) {
	for _, c := range []struct {
		kind       donav1.Alert_Kind
		text, want string
	}{
		{donav1.Alert_KIND_ACCEPT_LIST, "the accept list has obsolete entries", "AcceptList"},
		{donav1.Alert_KIND_LOGIN_NOT_REHEARSED, "the pages behind the login were not rehearsed", "RehearsalIncomplete"},
		{donav1.Alert_KIND_NOT_STICKY, "browsers load pages through a proxy; add it", "SessionsAtRisk: .*to the proxy.s Service.*services.web.join"},
		{donav1.Alert_KIND_OTHER, "a newer host's warning", "CanaryWarning: a newer host's warning"},
	} {
		w, status := build("a:stable:oo b:held:c"), proto.CloneOf(running)
		w.proxies.Enabled = true
		addWarning(status.Rollout, &donav1.Alert{Kind: c.kind, Text: c.text})
		expectWarning(t, decideWith(w, status, now), c.want)
	}
}

func TestSuspectedRouteIsOneEventInEveryPhase(t *testing.T) {
	keys := map[string]bool{}
	for users, state := range map[string]*donav1.VariantStatus{"2": running, "3": promoted} {
		status := proto.CloneOf(state)
		addWarning(status.Rollout, &donav1.Alert{
			Kind: donav1.Alert_KIND_ROUTE_FAILING, Variant: "b", Route: "POST /save",
			Text: "POST /save keeps failing on b; users affected: " + users,
		})
		p := decideWith(build("a:stable:oo b:held:c"), status, now)
		expectWarning(t, p, "RouteSuspected: POST /save .* users affected: "+users)
		for _, n := range p.notices {
			if n.reason == "RouteSuspected" {
				keys[n.key] = true
			}
		}
	}
	if len(keys) != 1 {
		t.Errorf("the Event has the keys %v", keys)
	}
}

func TestWeakRehearsal(t *testing.T) {
	for _, c := range []struct {
		pages        float64
		detail, want string
	}{
		{0, "GET / on a cannot be reached from the host: timeout", "NetworkPolicies"},
		{0, "give dona run the site's --rehearse-url, or list public pages in rehearse_paths", "full URLs"},
		{1, "no difference on 1 page", "only one page.*explore: links"},
		{2, "no difference on 2 pages", ""},
	} {
		for _, state := range []*donav1.VariantStatus{running, promoted} {
			status := proto.CloneOf(state)
			status.Rollout.Analysis = []*donav1.AnalysisResult{
				{Name: rehearsalCheck, Verdict: donav1.Verdict_VERDICT_PASS, HasValue: true, Value: c.pages, Detail: c.detail},
			}
			if state == running && c.pages == 0 {
				addWarning(status.Rollout, &donav1.Alert{Kind: donav1.Alert_KIND_REHEARSAL_EMPTY, Text: noEvidence + c.detail})
			}
			expectWarning(t, decideWith(build("a:stable:oo b:held:c"), status, now), c.want)
		}
	}
}

func TestSettingsChangedAfterARollback(t *testing.T) {
	for _, before := range []string{"", "rehearse: true"} {
		w := build("a:stable:oo b:held:c")
		reconcile := func(settings string, status *donav1.VariantStatus) plan {
			w.Annotations[settingsKey] = settings
			p := decideWith(w, status, now)
			current := &w.replicaSets[0]
			current.record, current.failedSettings = p.records[current.Name], p.records[failedSettingsKey(current)]
			return p
		}
		expectWarning(t, reconcile(before, failed), "")
		expectWarning(t, reconcile(before, failed), "")
		expectWarning(t, reconcile("step: 1m", nil), "")
		expectWarning(t, reconcile("step: 1m", failed), "RetryRequired: .*restartedAt")
		expectWarning(t, reconcile("accept: [slow]", running), "")
		expectWarning(t, reconcile("accept: [slow]", failed), "")
	}
}
