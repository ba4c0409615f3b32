package canary

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	duringCanary   = "a:stable:oo b:held:c"
	afterPromotion = "a:stable: b:stable:oo"
	nextCanary     = "a:stable: b:stable:oo c:held:c"

	undoToA     = "kubectl -n shop rollout undo deployment web --to-revision=1"
	acceptSave  = "kubectl -n shop annotate --overwrite deployment web 'dodona/accept=b=failure:POST /save'"
	testWarning = "a test is running: after a suspected route fails on b, that user's next attempt goes to a"
)

// failing returns a status in which routes of b fail for a number of users, as the host words it.
func failing(base *donav1.VariantStatus, users int, routes ...string) *donav1.VariantStatus {
	status := proto.CloneOf(base)
	r := status.Rollout
	if base == promoted {
		r.State = donav1.RolloutStatus_STATE_PROMOTED
	}
	r.Summary = &donav1.ReleaseSummary{
		Level: donav1.ReleaseSummary_LEVEL_WARNING, Variant: "b", Now: "Dodona keeps watching.",
		Headline: fmt.Sprintf("%s fails on b for %d users", routes[0], users),
		Actions: []*donav1.ReleaseSummary_Action{
			{Kind: donav1.ReleaseSummary_Action_KIND_GO_BACK, Variant: "a"},
			{Kind: donav1.ReleaseSummary_Action_KIND_ACCEPT, Variant: "b", Differences: []string{"failure:" + routes[0]}},
		},
	}
	for _, route := range routes {
		const format = "%s keeps failing on b; see dona rollout status web; it failed (500) for 9 of 10 requests; users affected: %d; " +
			"to go back, run: dona rollout rollback web --to a; to accept it, run: dona rollout accept web --variant b --difference 'failure:%s'"
		addWarning(r, &donav1.Alert{
			Kind: donav1.Alert_KIND_ROUTE_FAILING, Variant: "b", Route: route, GoBack: "a", Difference: "failure:" + route,
			Text: fmt.Sprintf(format, route, users, strings.ReplaceAll(route, "'", `'\''`)),
		})
		r.Summary.Evidence = append(r.Summary.Evidence, &donav1.ReleaseSummary_Evidence{Label: route, Text: "b: 9 of 10 failed", OldText: "a: no result"})
	}
	addWarning(r, &donav1.Alert{Kind: donav1.Alert_KIND_TEST_RUNNING, Variant: "b", Text: testWarning})
	r.Summary.Details = r.Warnings
	return status
}

// addWarning adds a warning in both of the forms that a host sends.
func addWarning(r *donav1.RolloutStatus, warning *donav1.Alert) {
	r.Warnings, r.TypedWarnings = append(r.Warnings, warning.Text), append(r.TypedWarnings, warning)
}

// failingSuccessor returns a status in which b fails after its promotion, on no particular route.
func failingSuccessor() *donav1.VariantStatus {
	const text = "b is failing requests, and no standby is running"
	status := failing(promoted, 2, "All routes")
	r := status.Rollout
	r.Warnings, r.TypedWarnings, r.Summary.Details = nil, nil, []string{text}
	r.TypedAlarms = []*donav1.Alert{{Kind: donav1.Alert_KIND_SUCCESSOR_FAILING, Variant: "b", Text: text}}
	return status
}

func withSummary(status *donav1.VariantStatus, edit func(*donav1.ReleaseSummary)) *donav1.VariantStatus {
	status = proto.CloneOf(status)
	edit(status.Rollout.Summary)
	return status
}

func asNotice(s *donav1.ReleaseSummary) { s.Level = donav1.ReleaseSummary_LEVEL_NOTICE }

func predecessorStopped(s *donav1.ReleaseSummary) {
	s.Actions[0].Kind, s.StoppedPredecessor = donav1.ReleaseSummary_Action_KIND_GO_BACK_AND_START, "a"
}

// newPoster returns a function that posts a plan's notices, and returns the Warnings that it has sent.
func newPoster(t *testing.T) func(workload, *donav1.VariantStatus) []corev1.Event {
	scheme, events := runtime.NewScheme(), make(chan corev1.Event, 16)
	if err := corev1.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e corev1.Event
		body, _ := io.ReadAll(r.Body) // decoding reports a failure
		if err := runtime.DecodeInto(serializer.NewCodecFactory(scheme).UniversalDeserializer(), body, &e); err != nil {
			t.Error(err)
		}
		if e.Type == corev1.EventTypeWarning {
			events <- e
		}
	}))
	t.Cleanup(server.Close)
	controller, err := New(&rest.Config{Host: server.URL}, nil, "variant", discovery.NewIndex(nil, "variant"), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return func(w workload, status *donav1.VariantStatus) (posted []corev1.Event) {
		for _, n := range decideWith(w, status, now).notices {
			if err := controller.announceOnce(t.Context(), w, n); err != nil {
				t.Fatal(err)
			}
		}
		for len(events) > 0 {
			posted = append(posted, <-events)
		}
		return posted
	}
}

// revised is named with the revisions that the ReplicaSets have after an undo.
func revised(replicaSets string, revisions ...int) workload {
	w := named(replicaSets)
	for i, revision := range revisions {
		w.replicaSets[len(revisions)-1-i].Annotations[revisionKey] = fmt.Sprint(revision)
	}
	return w
}

func TestIncidentHasCommandsForItsPhase(t *testing.T) {
	const goBack, accept = "; to go back, run: " + undoToA, "; to accept it, run: " + acceptSave
	canary, stable := failing(running, 2, "POST /save"), failing(promoted, 2, "POST /save")
	paused := func(w *workload) { w.Spec.Paused = true }
	restarted := func(w *workload) { w.replicaSets[0].Annotations[fingerprintKey] = "a" }
	for name, c := range map[string]struct {
		replicaSets string
		edit        func(*workload)
		status      *donav1.VariantStatus
		advice      string
	}{
		"canary":             {duringCanary, nil, canary, goBack + accept},
		"old pods exist":     {"a:stable:o b:stable:oo", nil, stable, goBack + accept},
		"old pods are gone":  {afterPromotion, nil, withSummary(stable, predecessorStopped), goBack + accept},
		"two quick releases": {nextCanary, nil, canary, goBack},
		"notice":             {afterPromotion, nil, withSummary(stable, asNotice), accept},
		"paused": {duringCanary, paused, canary,
			"; to go back, run: kubectl -n shop rollout resume deployment web && " + undoToA + accept},
		"no ReplicaSet": {"b:stable:oo", nil, stable,
			"; to go back, apply the earlier manifest, because Kubernetes has deleted the ReplicaSet of a" + accept},
		"restart": {afterPromotion, restarted, stable, "; an undo would change nothing, because b is a restart of a" + accept},
	} {
		w := named(c.replicaSets)
		if c.edit != nil {
			c.edit(&w)
		}
		posted := newPoster(t)(w, c.status)
		const start = "POST /save fails on b for 2 users. POST /save: b: 9 of 10 failed; a: no result. "
		const want = "POST /save keeps failing on b; it failed (500) for 9 of 10 requests; users affected: 2; " + testWarning
		if len(posted) != 1 {
			t.Errorf("%s: got %d Warnings, want 1: %v", name, len(posted), posted)
			continue
		}
		e := posted[0]
		if e.Reason != "RouteSuspected" || !strings.HasPrefix(e.Message, start) || !strings.HasSuffix(e.Message, want+c.advice) {
			t.Errorf("%s: got %s: %s", name, e.Reason, e.Message)
		}
	}
}

func TestIncidentIsPostedOnce(t *testing.T) {
	const save, cart = "POST /save", "GET /cart"
	newError := func(s *donav1.ReleaseSummary) {
		s.Evidence = append(s.Evidence, &donav1.ReleaseSummary_Evidence{Label: "New error", Text: "KeyError"})
	}
	aboutC := func(s *donav1.ReleaseSummary) { s.Variant = "c" }
	post := newPoster(t)
	for _, step := range []struct {
		name   string
		w      workload
		status *donav1.VariantStatus
		want   int
	}{
		{"first", named(duringCanary), failing(running, 1, fmt.Sprintf("POST /#%08x", classify.Hash(save))), 1},
		{"more users, and a name", named(duringCanary), failing(running, 2, save), 0},
		{"its uncaught error", named(duringCanary), withSummary(failing(running, 2, save), newError), 0},
		{"promoted", named(afterPromotion), withSummary(failing(promoted, 3, save), predecessorStopped), 0},
		{"a further route", named(afterPromotion), failing(promoted, 3, save, cart), 1},
		{"another order", named(afterPromotion), failing(promoted, 3, cart, save), 0},
		{"one route ends", named(afterPromotion), failing(promoted, 3, cart), 0},
		{"another level", named(afterPromotion), withSummary(failing(promoted, 3, cart), asNotice), 1},
		{"a new image", named(nextCanary), failing(running, 4, save, cart), 0},
		{"a summary about that", named(nextCanary), withSummary(failing(running, 4, save, cart), aboutC), 0},
		{"that is undone", revised("a:stable: c:: b:stable:oo", 1, 3, 4), failing(promoted, 4, save), 0},
		{"undone", revised("b:stable:oo a:stable:c", 4, 5), failing(promoted, 4, save, "GET /late"), 0},
		{"released again", revised(duringCanary, 5, 6), failing(running, 1, save), 1},
	} {
		if got := post(step.w, step.status); len(got) != step.want {
			t.Errorf("%s: got %d Warnings, want %d: %v", step.name, len(got), step.want, got)
		}
	}
}

func TestAlarmAfterThePromotion(t *testing.T) {
	status := failingSuccessor()
	posted := newPoster(t)(named(afterPromotion), status)
	if len(posted) != 1 || posted[0].Reason != "CanaryWarning" || !strings.Contains(posted[0].Message, undoToA) {
		t.Errorf("got %v", posted)
	}
	// After an undo, a has no pods yet, and the host still has the details about b.
	status.Rollout.Summary.Variant, status.Rollout.Summary.Actions[0].Variant = "a", "b"
	if posted := newPoster(t)(revised("b:stable:oo a:stable:s", 2, 3), status); len(posted) > 0 {
		t.Errorf("after an undo: got %v", posted)
	}
}

func TestLongIncidentKeepsItsCommands(t *testing.T) {
	route := "GET /it's;$(id)`id`" + strings.Repeat("x", 100)
	status := failing(running, 2, strings.ReplaceAll(route, ";", ""), "GET /"+strings.Repeat("y", 120), "GET /"+strings.Repeat("z", 120))
	status.Rollout.Summary.Actions[1].Differences = []string{"failure:" + route}
	status.Rollout.Summary.Headline = "a\x1b[2J\n" + strings.Repeat("é", 300)
	w := named(duringCanary)
	for _, message := range []string{newPoster(t)(w, status)[0].Message, decideWith(w, status, now).condition.Message} {
		if len(message) > maxTextBytes || strings.ContainsAny(message, "\x1b\n") || !strings.Contains(message, undoToA+"; ") {
			t.Errorf("got %d bytes: %q", len(message), message)
		}
		_, annotation, _ := strings.Cut(message, "annotate --overwrite deployment web ")
		got, err := exec.Command("sh", "-c", "printf %s "+annotation).Output()
		if want := "dodona/accept=b=failure:" + route; string(got) != want {
			t.Errorf("a shell reads %q with the error %v, want %q", got, err, want)
		}
	}
	if got := clip(strings.Repeat("x", maxTextBytes-40) + "; run: " + acceptSave); strings.Contains(got, "run") {
		t.Errorf("a part of a command remains: %s", got)
	}
}

func TestAcceptAfterThePromotion(t *testing.T) {
	warned := failing(promoted, 2, "POST /save")
	rejecting := proto.CloneOf(promoted)
	rejecting.Rejected = map[string]string{"accept": "it would override failure_statuses"}
	for name, c := range map[string]struct {
		replicaSets, version string
		status               *donav1.VariantStatus
		sent                 bool
		explanation          string
	}{
		"by hash":          {afterPromotion, "b", warned, true, ""},
		"by image":         {afterPromotion, "app:b", warned, true, ""},
		"a shared image":   {afterPromotion, "sidecar", warned, false, "set it to b=failure:POST /save"},
		"a typo":           {afterPromotion, "bb", warned, false, "does not identify the version that serves"},
		"left over":        {afterPromotion, "a", promoted, false, ""},
		"rejected":         {afterPromotion, "b", rejecting, true, "it would override"},
		"the next release": {nextCanary, "b", failing(running, 2, "POST /save"), false, "has been updated to c"},
		"no incident":      {nextCanary, "b", running, false, ""},
	} {
		w := named(c.replicaSets)
		for _, r := range w.replicaSets {
			r.Annotations[imageKey] = "app:" + r.Name + ", sidecar"
		}
		w.Annotations[acceptKey] = c.version + "=failure:POST /save"
		p := decideWith(w, c.status, now)
		_, got, _ := strings.Cut(describeNotices(p), "Warning InvalidAnnotation: ")
		if !strings.Contains(got, c.explanation) || (got == "") != (c.explanation == "") {
			t.Errorf("%s: got the explanation %q, want %q", name, got, c.explanation)
		}
		if sent := len(p.request.Control.GetAccept()) > 0; sent != c.sent || p.problem != "" {
			t.Errorf("%s: got the control %v and the alarm %q", name, p.request.Control, p.problem)
		}
	}
}

// conditionAfter applies a plan's condition, and reports whether it had one.
func conditionAfter(w workload, status *donav1.VariantStatus, after time.Duration) (message string, written bool) {
	next := decideWith(w, status, now.Add(after)).condition
	if next != nil {
		w.Status.Conditions[0] = *next
	}
	return w.Status.Conditions[0].Message, next != nil
}

func TestProgressingMentionsAWarning(t *testing.T) {
	const complete = `ReplicaSet "b" has successfully progressed.`
	for replicaSets, healthy := range map[string]*donav1.VariantStatus{duringCanary: running, afterPromotion: promoted} {
		w, start := named(replicaSets), analyzing+"b (): step 1 of 2 is running"
		if healthy == promoted {
			start = complete
			w.Status.Conditions[0].Reason, w.Status.Conditions[0].Message = "NewReplicaSetAvailable", complete
		}
		got, _ := conditionAfter(w, failing(healthy, 2, "POST /save"), 0)
		for _, want := range []string{start, "a warning: POST /save fails on b for 2 users. POST /save: b: 9", testWarning, undoToA, acceptSave} {
			if !strings.Contains(got, want) || !strings.HasPrefix(got, start) {
				t.Errorf("%q lacks %q", got, want)
			}
		}
		for _, status := range []*donav1.VariantStatus{failing(healthy, 3, "POST /save"), nil} {
			if got, written := conditionAfter(w, status, time.Second); written {
				t.Errorf("the condition is written again: %s", got)
			}
		}
		if got, _ := conditionAfter(w, failing(healthy, 3, "POST /save"), time.Minute); !strings.Contains(got, "for 3 users") {
			t.Errorf("after a minute: %s", got)
		}
		if got, _ := conditionAfter(w, failing(healthy, 3, "GET /cart"), time.Minute); strings.Contains(got, "/save") {
			t.Errorf("with another route: %s", got)
		}
		if got, _ := conditionAfter(w, healthy, time.Minute); strings.Contains(got, "/save") || !strings.HasPrefix(got, start) {
			t.Errorf("after the incident: %s", got)
		}
	}
}

func TestProgressingAfterSkippingAVersionThatDoesNotStart(t *testing.T) {
	w := named("a:stable:oo b:stable:s")
	w.replicaSets[0].pods[0].Status.ContainerStatuses = []corev1.ContainerStatus{
		{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}},
	}
	got, _ := conditionAfter(w, promoted, time.Minute)
	if strings.Contains(got, analyzing) || !strings.Contains(got, "ImagePullBackOff") {
		t.Errorf("got %q", got)
	}
	if _, written := conditionAfter(w, promoted, time.Hour); written || !w.Status.Conditions[0].LastUpdateTime.Time.Equal(now) {
		t.Errorf("the deadline is extended: %v", w.Status.Conditions[0])
	}
}

func TestVerdictsCarryTheSummary(t *testing.T) {
	const summary, reason = "b is done. Compared: 84 requests", "it failed; if that is intended, run: "
	decided := func(base *donav1.VariantStatus, level donav1.ReleaseSummary_Level, reason string) *donav1.VariantStatus {
		status := proto.CloneOf(base)
		status.Rollout.Reason, status.Rollout.Difference = reason, "failure:POST /save"
		status.Rollout.Summary = &donav1.ReleaseSummary{
			Level: level, Variant: "b", Headline: "b is done", Evidence: []*donav1.ReleaseSummary_Evidence{{Label: "Compared", Text: "84 requests"}},
		}
		return status
	}
	good := decided(promoted, donav1.ReleaseSummary_LEVEL_OK, "no worse")
	if got := decideWith(named(duringCanary), good, now).event.message; got != summary+". b () was promoted: no worse" {
		t.Errorf("promotion: got %q", got)
	}

	bad := decided(failed, donav1.ReleaseSummary_LEVEL_FAILED, reason+"dona rollout accept web --variant b")
	w := named(duringCanary)
	p := decideWith(w, bad, now)
	want := summary + "; to revert the Deployment, use: " + undoToA + "; " + rolledBack + "b (): " + reason + acceptSave
	if p.event.message != want {
		t.Errorf("rollback: got %q, want %q", p.event.message, want)
	}
	w.replicaSets[0].record = p.records["b"]
	conditionAfter(w, nil, 0) // the replica without a status is first
	conditionAfter(w, bad, 0)
	want = rolledBack + "b (): it failed; Dodona reports a failure: " + summary + "; if that is intended, run: " + acceptSave
	if got, written := conditionAfter(w, nil, time.Hour); got != want || written {
		t.Errorf("condition: got %q, want %q", got, want)
	}
}

func TestWaitCarriesTheSummary(t *testing.T) {
	status := proto.CloneOf(running)
	r := status.Rollout
	r.State, r.StableVariant = donav1.RolloutStatus_STATE_HOLDING, "a"
	r.Summary = &donav1.ReleaseSummary{
		Level: donav1.ReleaseSummary_LEVEL_WARNING, Variant: "b", Headline: "b is on hold",
		Actions: []*donav1.ReleaseSummary_Action{{Kind: donav1.ReleaseSummary_Action_KIND_ABORT}},
	}
	for reason, want := range map[string]string{
		"no data": "no data; to revert the Deployment, use: " + undoToA,
		"a is failing, so to skip the wait, run: dona rollout promote web --all": "run: kubectl -n shop annotate --overwrite deployment web 'dodona/skip-canary=b'",
		"repair either version, or run: dona rollout rollback web":               "or run: " + undoToA,
	} {
		r.Reason = reason
		w := named(duringCanary)
		w.Status.Conditions[0].LastUpdateTime.Time = now.Add(-time.Minute)
		posted := newPoster(t)(w, status)
		if len(posted) != 1 || !strings.HasPrefix(posted[0].Message, "b is on hold") || !strings.HasSuffix(posted[0].Message, want) {
			t.Errorf("got %v, want one that ends in %q", posted, want)
		}
	}
}
