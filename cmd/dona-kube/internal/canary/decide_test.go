package canary

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var now = time.Unix(1_000_000, 0)

// build returns a Deployment with two replicas. Each ReplicaSet, oldest first, is written as
// NAME:RECORD:PODS, with a letter for each pod: open, closed, or closed and starting.
func build(replicaSets string) workload {
	w := workload{Deployment: new(appsv1.Deployment), service: "web"}
	w.Spec = appsv1.DeploymentSpec{Replicas: new(int32(2)), ProgressDeadlineSeconds: new(int32(600))}
	w.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxUnavailable: new(intstr.FromInt32(0)), MaxSurge: new(intstr.FromInt32(2))}
	w.Status.Conditions = []appsv1.DeploymentCondition{{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionTrue, LastUpdateTime: metav1.NewTime(now),
		Message: analyzing + "b (): step 1 of 2 is running"}}
	spec := corev1.PodSpec{ReadinessGates: []corev1.PodReadinessGate{{ConditionType: gate}}}
	for i, text := range strings.Fields(replicaSets) {
		f := strings.Split(text, ":")
		r := replicaSet{ReplicaSet: new(appsv1.ReplicaSet), record: strings.Replace(f[1], "rejected", recordRejected+"errors", 1)}
		r.Name, r.Labels = f[0], map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: f[0]}
		r.Annotations = map[string]string{revisionKey: fmt.Sprint(i + 1), fingerprintKey: f[0]}
		r.Spec.Replicas, r.Spec.Template.Spec = new(int32(len(f[2]))), spec
		for j, state := range f[2] {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(fmt.Sprint(f[0], j))}, Spec: spec}
			for _, condition := range map[rune][]corev1.PodConditionType{'o': {gate, corev1.ContainersReady}, 'c': {corev1.ContainersReady}}[state] {
				p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: condition, Status: corev1.ConditionTrue})
			}
			r.pods = append(r.pods, pod{p, true})
		}
		w.replicaSets, w.Annotations = slices.Insert(w.replicaSets, 0, r), r.Annotations
	}
	return w
}

func summarize(p plan) string {
	var records, writes []string
	for name, record := range p.records {
		if !strings.HasPrefix(name, "settings_") { // the test of RetryRequired covers these
			records = append(records, name+"="+strings.Split(record, ":")[0])
		}
	}
	slices.Sort(records)
	for _, pod := range p.open {
		writes = append(writes, "open:"+string(pod.UID))
	}
	for _, r := range p.scale {
		writes = append(writes, fmt.Sprint("scale:", r.Name, "=", r.to))
	}
	if p.condition != nil {
		writes = append(writes, "progressing:"+string(p.condition.Status))
	}
	return strings.TrimSpace(strings.Join(slices.Concat(records, writes), " ") + " " + p.event.reason)
}

func status(state donav1.VariantStatus_State, outcome donav1.VariantStatus_Outcome) *donav1.VariantStatus {
	return &donav1.VariantStatus{State: state, Outcome: outcome, Automatic: true, Reason: "errors", Rollout: &donav1.RolloutStatus{Steps: []uint32{5, 20}}}
}

var (
	running  = status(donav1.VariantStatus_STATE_ROLLING_OUT, 0)
	promoted = status(donav1.VariantStatus_STATE_SERVING, donav1.VariantStatus_OUTCOME_PROMOTED)
	failed   = status(donav1.VariantStatus_STATE_QUARANTINED, donav1.VariantStatus_OUTCOME_ROLLED_BACK)
)

func TestDecide(t *testing.T) {
	const fresh, held, rejected = "a:stable:oo b::c", "a:stable:oo b:held:c", "a:stable:oo b:rejected:c"
	const skipped = "a=stable b=stable open:b0 CanarySkipped"
	recreate := func(w *workload) { w.Spec.Strategy.RollingUpdate = nil }
	unbound := func(w *workload) { w.problem = "no Service" }
	restartOfB := func(w *workload) { w.replicaSets[0].Annotations[fingerprintKey] = "b" }
	old := func(w *workload) { w.Status.Conditions[0].LastUpdateTime.Time = now.Add(-5 * time.Minute) }
	reported := func(w *workload) {
		w.Status.Conditions[0].Status, w.Status.Conditions[0].Message = corev1.ConditionFalse, rolledBack+"b (): errors"
	}
	for name, c := range map[string]struct {
		replicaSets   string
		edit          func(*workload)
		status        *donav1.VariantStatus
		want, problem string
	}{
		"first deploy":            {"a::cs", nil, nil, "a=stable open:a0 open:a1 CanarySkipped", ""},
		"idle":                    {"a:stable:oo", nil, promoted, "a=stable", ""},
		"replaced stable pod":     {"a:stable:os b:held:c", nil, nil, "a=stable b=held open:a1", ""},
		"new version":             {fresh, nil, nil, "a=stable b=held CanaryStarted", ""},
		"stale Deployment":        {fresh, func(w *workload) { recreate(w); w.Annotations = nil }, nil, "a=stable", "Recreate"},
		"running":                 {held, nil, running, "a=stable b=held", ""},
		"long canary":             {held, old, running, "a=stable b=held progressing:True", ""},
		"long outage":             {held, old, nil, "a=stable b=held", ""},
		"promotion":               {held, nil, promoted, "a=stable b=stable open:b0 CanaryPromoted", ""},
		"split weights":           {held, nil, status(donav1.VariantStatus_STATE_SERVING, 0), "a=stable b=held progressing:True", ""},
		"earlier promotion":       {held, nil, status(donav1.VariantStatus_STATE_RETIRED, donav1.VariantStatus_OUTCOME_PROMOTED), "a=stable b=held progressing:True", ""},
		"rollback":                {held, nil, failed, "a=stable b=rejected progressing:False CanaryRolledBack", "rolled back"},
		"abort":                   {held, nil, status(donav1.VariantStatus_STATE_HELD, donav1.VariantStatus_OUTCOME_ABORTED), "a=stable b=rejected progressing:False CanaryRolledBack", "rolled back"},
		"reported rollback":       {rejected, reported, failed, "a=stable b=rejected", "rolled back"},
		"cleared failure":         {rejected, nil, nil, "a=stable b=rejected progressing:False", "rolled back"},
		"retry":                   {rejected, reported, running, "a=stable b=held progressing:True CanaryStarted", ""},
		"late rollback":           {"a:stable:o b:stable:oc", nil, failed, "a=stable b=stable open:b1", "after its promotion"},
		"restart":                 {fresh, func(w *workload) { w.replicaSets[0].Annotations[fingerprintKey] = "a" }, nil, skipped, ""},
		"gate removed":            {"a:stable:oo b::", func(w *workload) { w.replicaSets[0].Spec.Template.Spec.ReadinessGates = nil }, nil, "a=stable b=stable", ""},
		"nothing serves":          {"a:stable: b::c", nil, nil, skipped, ""},
		"pods not cached":         {fresh, func(w *workload) { w.replicaSets[1].pods, w.replicaSets[1].Status.ReadyReplicas = nil, 2 }, nil, "a=stable b=held CanaryStarted", ""},
		"deleted pods cached":     {fresh, func(w *workload) { w.replicaSets[1].Spec.Replicas = new(int32(0)) }, nil, skipped, ""},
		"no ConfigMap or Service": {"a::oo b::c", func(w *workload) { unbound(w); w.unrecorded = true }, nil, "a=stable b=held CanaryStarted", "no Service"},
		"no ConfigMap, unready": {"a::oo b::c", func(w *workload) {
			for _, p := range w.replicaSets[1].pods {
				p.Status.Conditions = p.Status.Conditions[:1]
			}
			w.unrecorded = true
		}, nil, "a=stable b=held CanaryStarted", ""},
		"scaled from zero":        {"a:stable: b:rejected:cc", reported, nil, "a=stable b=rejected scale:a=2", "rolled back"},
		"third version":           {"a:stable:o b:held:c c::c", nil, nil, "a=stable c=held scale:b=0 CanaryStarted", ""},
		"short of stable":         {"a:stable:o b:: c:held:c", nil, nil, "a=stable c=held scale:a=2", ""},
		"interrupted update":      {"a:stable:o b:stable:o c:held:c", nil, nil, "a=stable b=stable c=held", ""},
		"paused":                  {"a:stable:o b:held:c", func(w *workload) { w.Spec.Paused = true }, nil, "a=stable b=held", ""},
		"undo":                    {"b:stable:oc a:stable:c", func(w *workload) { w.Annotations[historyKey] = "0" }, nil, "a=stable b=stable open:a0 open:b1", ""},
		"finished undo":           {"b:stable: a:stable:oo", func(w *workload) { w.Annotations[historyKey] = "0" }, nil, "a=stable", ""},
		"promoted after a revert": {"x:: y:: a:stable: b:stable:oo", func(w *workload) { w.Annotations[historyKey], w.replicaSets[1].Annotations[historyKey] = "2", "1" }, nil, "a=stable b=stable", ""},
		"above maxSurge":          {"a:stable:oo b:held:cc", func(w *workload) { w.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromString("25%")) }, nil, "a=stable b=held scale:b=1", ""},
		"rejected, restarted":     {"a:stable:oo b:rejected: c::c", restartOfB, running, "a=stable c=held progressing:True CanaryStarted", ""},
		"restarted at zero":       {"a:stable: b:rejected: c::cc", restartOfB, nil, "a=stable c=held scale:a=2 CanaryStarted", ""},
		"restart is promoted":     {"a:stable:oo b:: c:held:c", restartOfB, promoted, "a=stable c=stable open:c0 CanaryPromoted", ""},
		"an exposed canary":       {fresh, func(w *workload) { w.leak = "exposed" }, nil, "a=stable b=held CanaryStarted", "exposed"},
		"lost records":            {"a::oc b::c", nil, nil, "a=stable b=held open:a1 CanaryStarted", ""},
		"Recreate":                {held, recreate, nil, skipped, "strategy.type"},
		"no Service":              {fresh, unbound, nil, skipped, "no Service"},
		"no Service later":        {held, unbound, running, "a=stable b=held", "no Service"},
		"not automatic":           {held, nil, &donav1.VariantStatus{State: donav1.VariantStatus_STATE_HELD}, skipped, ""},
		"idle, not automatic":     {"a:stable:oo", nil, &donav1.VariantStatus{State: donav1.VariantStatus_STATE_SERVING}, "a=stable", "no automatic rollouts"},
	} {
		t.Run(name, func(t *testing.T) {
			w := build(c.replicaSets)
			if c.edit != nil {
				c.edit(&w)
			}
			p := decide(w, answer{request: decide(w, answer{}, now).request, status: c.status}, now)
			if got := summarize(p); got != c.want || !strings.Contains(p.problem, c.problem) || c.problem == "" && p.problem != "" {
				t.Errorf("got %q with the problem %q, want %q with %q", got, p.problem, c.want, c.problem)
			}
		})
	}
}

func TestOnlyACurrentStatusIsAVerdict(t *testing.T) {
	for _, replicaSets := range []string{"a:stable:oo b:held:c", "a:stable:sss b:held:cc", "a:stable: b:held:cc", "a:stable:oo b:rejected:c"} {
		w := build(replicaSets)
		request, earlier := decide(w, answer{}, now).request, decide(build("a:stable:oo x:: b:held:c"), answer{}, now).request
		for name, host := range map[string]answer{
			"missing":        {},
			"an error":       {request: request, err: fmt.Errorf("unavailable")},
			"unknown":        {request: request, status: status(donav1.VariantStatus_STATE_UNKNOWN, 0)},
			"empty":          {request: request, status: new(donav1.VariantStatus)},
			"late promotion": {request: earlier, status: promoted},
			"late rollback":  {request: earlier, status: failed},
		} {
			p := decide(w, host, now)
			shrinks := slices.ContainsFunc(p.scale, func(r resize) bool { return r.to < r.size() })
			opens := slices.ContainsFunc(p.open, func(p pod) bool { return p.UID[0] == 'b' })
			if p.records["b"] != w.replicaSets[0].record || shrinks || opens {
				t.Errorf("%s with the status %s: %s", replicaSets, name, summarize(p))
			}
		}
	}
}

func TestEndpoints(t *testing.T) {
	w := build("a:stable:o b:stable:o c::c d:held:cs")
	w.replicaSets[0].pods[1].Status.ContainerStatuses = []corev1.ContainerStatus{{RestartCount: 2}}
	before := decide(w, answer{}, now)
	after := decide(w, answer{request: before.request, status: running}, now).endpoints
	if !before.endpoints["d0"].Hidden || after["d0"].Hidden || !after["d0"].Healthy || !after["c0"].Hidden {
		t.Errorf("only a canary that the host knows may be published: %v, then %v", before.endpoints, after)
	}
	if after["a0"].Variant != "b" || after["d1"].Healthy || !after["d1"].CrashLoop {
		t.Errorf("got %v", after)
	}
}

func TestTrimKeepsWhatIdentifiesATemplate(t *testing.T) {
	trimmed := func(edit func(*corev1.PodTemplateSpec)) map[string]string {
		r := new(appsv1.ReplicaSet)
		r.Spec.Template.Spec.Containers = []corev1.Container{{Image: "app:1"}, {Image: "side\ncar"}}
		edit(&r.Spec.Template)
		for range 2 {
			(&Controller{variantLabel: "variant"}).trim(r)
		}
		return r.Annotations
	}
	plain := trimmed(func(*corev1.PodTemplateSpec) {})
	restarted := trimmed(func(t *corev1.PodTemplateSpec) {
		t.Labels = map[string]string{"variant": "v1", "pod-template-hash": "x"}
		t.Annotations = map[string]string{"kubectl.kubernetes.io/restartedAt": "now"}
		t.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: gate}}
	})
	changed := trimmed(func(t *corev1.PodTemplateSpec) { t.Annotations = map[string]string{"checksum/config": "1"} })
	if plain[fingerprintKey] != restarted[fingerprintKey] || plain[fingerprintKey] == changed[fingerprintKey] || plain[imageKey] != `app:1, side\ncar` {
		t.Errorf("plain %v, restarted %v, changed %v", plain, restarted, changed)
	}
}
