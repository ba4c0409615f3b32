package canary

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/join"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func describeNotices(p plan) (text string) {
	for _, n := range p.notices {
		text += n.kind + " " + n.reason + ": " + n.message + "\n"
	}
	return text
}

func TestAdviceRaisesNoAlarm(t *testing.T) {
	annotated := func(annotation string, joined bool) func(*workload) {
		return func(w *workload) {
			w.selectedBy, w.proxies.Enabled = parseServices(t, "[{metadata: {annotations: {"+annotation+"}}}]"), joined
		}
	}
	const sticky = `traefik.ingress.kubernetes.io/service.sticky.cookie: "true"`
	for name, c := range map[string]struct {
		edit func(*workload)
		want string
	}{
		"within the limit":   {func(w *workload) { w.Spec.RevisionHistoryLimit = new(int32(2)) }, ""},
		"beyond the limit":   {func(w *workload) { w.Spec.RevisionHistoryLimit = new(int32(1)) }, "raise the limit to 2 or more"},
		"sticky":             {annotated(sticky, true), "Warning SessionsAtRisk"},
		"sticky, not joined": {annotated(sticky, false), ""},
		"not sticky":         {annotated(strings.Replace(sticky, "true", "false", 1), true), ""},
		"ALB":                {annotated("alb.ingress.kubernetes.io/target-type: ip", true), "Warning CanaryExposed"},
		"NEG":                {annotated(`cloud.google.com/neg: '{"ingress": true}'`, true), "Warning CanaryExposed"},
		"no NEG":             {annotated(`cloud.google.com/neg: '{"ingress": false}'`, true), ""},
		"the same image": {func(w *workload) {
			w.replicaSets[0].Annotations[imageKey], w.replicaSets[2].Annotations[imageKey] = "app:2, sidecar:1", "app:1, sidecar:1"
			w.Annotations[skipKey] = "sidecar:1"
		}, "the stable version has the image sidecar:1 too; if it is meant for this update, set it to b"},
	} {
		w := build("a:stable:oo x:: b:held:c")
		c.edit(&w)
		p := decide(w, answer{}, now)
		got := describeNotices(p)
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if p.problem != "" || p.request.Control != nil {
			t.Errorf("%s: got the alarm %q and the control %v", name, p.problem, p.request.Control)
		}
	}
}

func TestMissingStablePodsAreExplained(t *testing.T) {
	w := build("a:stable:oo b:rejected:c")
	w.Spec.Replicas, w.Spec.Strategy.RollingUpdate.MaxUnavailable = new(int32(12)), new(intstr.FromString("25%"))
	w.replicaSets[0].note = w.strategyNote()
	if got := describeNotices(decide(w, answer{}, now)); !strings.Contains(got, "only 9 of 12 pods") {
		t.Errorf("got %q", got)
	}
}

func TestCanaryWithoutRequests(t *testing.T) {
	idle := join.Status{Enabled: true, Idle: true, Problem: "the proxies left"}
	passed := func(pages float64) func(*donav1.RolloutStatus) {
		return func(r *donav1.RolloutStatus) {
			r.Analysis = []*donav1.AnalysisResult{{Name: rehearsalCheck, Verdict: donav1.Verdict_VERDICT_PASS, Value: pages, Detail: "list pages"}}
		}
	}
	for name, c := range map[string]struct {
		proxies    join.Status
		edit       func(*donav1.RolloutStatus)
		kind, want string
		alarm      bool
	}{
		"joined":           {idle, nil, corev1.EventTypeWarning, "'dodona/rollout=rehearse: true'", true},
		"rehearsed":        {idle, passed(1), corev1.EventTypeNormal, "is enough if none arrive", false},
		"nothing compared": {idle, passed(0), corev1.EventTypeWarning, "is no evidence: list pages", true},
		"used":             {join.Status{Enabled: true}, nil, corev1.EventTypeNormal, "is running", false},
		"not joined":       {join.Status{}, nil, corev1.EventTypeWarning, "set services.web.join", false},
		"just started":     {join.Status{}, func(r *donav1.RolloutStatus) { r.DwellMs = 5000 }, corev1.EventTypeNormal, "is running", false},
		"no_traffic":       {join.Status{}, func(r *donav1.RolloutStatus) { r.RequestsNeeded = 0 }, corev1.EventTypeNormal, "is running", false},
	} {
		w, status := build("a:stable:oo b:held:c"), proto.CloneOf(running)
		w.proxies = c.proxies
		status.Rollout.RequestsNeeded, status.Rollout.TrafficBasisPoints, status.Rollout.DwellMs = 20, 500, 25_000
		if c.edit != nil {
			c.edit(status.Rollout)
		}
		p := decideWith(w, status, now)
		got := describeNotices(p)
		if !strings.HasPrefix(got, c.kind) || !strings.Contains(got, c.want) || (p.problem != "") != c.alarm {
			t.Errorf("%s: got %q with the alarm %q", name, got, p.problem)
		}
	}
}

func TestLosingTheServiceIsExplained(t *testing.T) {
	for _, replicaSets := range []string{"a:stable:oo b:held:c", "a:stable:oo b:rejected:c"} {
		w := build(replicaSets)
		w.service, w.services, w.problem = "", nil, "no Service selects it"
		p := decide(w, answer{}, now)
		if got := describeNotices(p); !strings.Contains(got, "Warning InvalidService") || !strings.Contains(got, w.problem) {
			t.Errorf("%s: got %q", replicaSets, got)
		}
		if p.records["b"] == recordStable {
			t.Errorf("%s: a mistake in the Service released the version", replicaSets)
		}
	}
}
