package canary

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Values in the ConfigMap, whose keys are the names of ReplicaSets. The chart's admission
// policy reads recordStable.
const (
	recordStable   = "stable"
	recordHeld     = "held"
	recordRejected = "rejected: " // followed by the reason
)

const (
	deadlineExceeded = "ProgressDeadlineExceeded" // the only reason that kubectl and Helm treat as a failure
	rolledBack       = "Dodona rolled back "
	notAutomatic     = "its service has no automatic rollouts; set rollout.auto with dona apply"
)

// An answer is the host's latest response for a workload.
type answer struct {
	request *donav1.SyncVariantsRequest
	status  *donav1.VariantStatus
	err     error
}

// statusOf ignores the response to an earlier request.
func (a answer) statusOf(request *donav1.SyncVariantsRequest) *donav1.VariantStatus {
	if request == nil || !proto.Equal(a.request, request) {
		return nil
	}
	return a.status
}

// A plan is the desired state of a workload, and the writes that lead to it.
type plan struct {
	records   map[string]string
	event     event // describes the change of records
	open      []pod
	scale     []resize
	condition *appsv1.DeploymentCondition
	request   *donav1.SyncVariantsRequest
	endpoints map[string]discovery.GatedPod
	problem   string
}

type event struct{ kind, reason, message string }

type resize struct {
	replicaSet
	to int32
}

// decide is a pure function. It never scales a stable ReplicaSet down, and without a status
// from the host it neither promotes nor rejects a canary.
func decide(w workload, host answer, now time.Time) plan {
	p := plan{records: map[string]string{}, endpoints: map[string]discovery.GatedPod{}}
	current, stable := w.replicaSets[0], w.earlierStable()
	for _, r := range stable {
		p.records[r.Name] = recordStable
	}
	original, restarted := w.rejectedOriginal()
	if restarted {
		p.records[original.Name] = original.record
	}
	record, event := w.verdict(stable, host)
	if record != "" {
		p.records[current.Name], p.event = record, event
	}
	switch record {
	case recordStable:
		p.request = w.request(current, nil)
	case "": // not decided yet
	default:
		p.request = w.request(stable[0], &current)
		if restarted { // the host would start a rollout for the new hash
			p.request = w.request(stable[0], nil)
		}
		if w.settled() {
			p.scale, p.condition = w.restore(stable), w.progress(record, host.statusOf(p.request), now)
		}
	}
	status := host.statusOf(p.request)
	p.problem = w.report(record, stable, status)
	for i, r := range w.replicaSets {
		isStable, variant := p.records[r.Name] == recordStable, r.variant()
		if isStable && i > 0 && r.label == "" {
			variant = stable[0].variant() // a split has two sides, even if an earlier update was interrupted
		}
		for _, pod := range r.pods {
			if isStable && pod.active() && pod.closed() {
				p.open = append(p.open, pod)
			}
			p.endpoints[string(pod.UID)] = discovery.GatedPod{
				Variant: variant, Healthy: pod.healthy(), Hidden: !isStable && (i > 0 || restarted || status == nil), CrashLoop: !isStable && pod.crashLoop(),
				Leaving: !isStable && (!pod.active() || !pod.nodeReady || pod.is(corev1.DisruptionTarget)),
			}
		}
	}
	return p
}

// earlierStable lists the stable ReplicaSets other than the current one, newest first. One
// that was undone is left out once it is empty, so that returning to it starts a canary.
func (w workload) earlierStable() (stable []replicaSet) {
	newest := slices.IndexFunc(w.replicaSets, replicaSet.stable)
	for i, r := range w.replicaSets {
		if i > 0 && r.stable() && (i == newest || r.size() > 0 || r.firstRevision() < w.replicaSets[newest].firstRevision()) {
			stable = append(stable, r)
		}
	}
	return stable
}

// rejectedOriginal returns the rejected ReplicaSet of which the current one is only a restart.
func (w workload) rejectedOriginal() (replicaSet, bool) {
	current := w.replicaSets[0]
	for _, r := range slices.Backward(w.replicaSets) {
		same := r.Annotations[fingerprintKey] == current.Annotations[fingerprintKey]
		if same && strings.HasPrefix(r.record, recordRejected) && r.firstRevision() < current.firstRevision() {
			return r, true
		}
	}
	return replicaSet{}, false
}

// verdict returns the record of the current ReplicaSet, and the event if that is a change.
func (w workload) verdict(stable []replicaSet, host answer) (string, event) {
	current := w.replicaSets[0]
	name, isNew := current.describe(), current.record == "" && !w.unrecorded
	skip := func(kind, why string) (string, event) {
		return recordStable, event{kind, "CanarySkipped", name + " rolls out without a canary: " + why}
	}
	original, restarted := w.rejectedOriginal()
	switch {
	case current.stable(), !current.gated():
		return recordStable, event{}
	case !w.settled() && (isNew || len(stable) == 0):
		return "", event{}
	case w.settled() && w.unsafeStrategy() != "":
		return skip(corev1.EventTypeWarning, w.unsafeStrategy())
	case restarted && len(stable) > 0:
		if current.record == original.record {
			return current.record, event{}
		}
		return original.record, event{corev1.EventTypeWarning, "CanaryRolledBack", rolledBack + name + ": it is a restart of " + original.describe()}
	// The next two apply only to a new version: neither is a reason to release a held one.
	case isNew && w.problem != "":
		return skip(corev1.EventTypeWarning, w.problem)
	case len(stable) == 0, isNew && !slices.ContainsFunc(stable, replicaSet.serves):
		return skip(corev1.EventTypeNormal, "no stable pod is running")
	case current.Annotations[fingerprintKey] == stable[0].Annotations[fingerprintKey]:
		return skip(corev1.EventTypeNormal, "it is a restart of the stable version")
	}
	record, e := recordHeld, event{corev1.EventTypeNormal, "CanaryStarted", name + " is held until its rollout ends; see dona rollout status " + w.service}
	switch status := host.statusOf(w.request(stable[0], &current)); {
	case status.GetState() == donav1.VariantStatus_STATE_UNSPECIFIED, status.State == donav1.VariantStatus_STATE_UNKNOWN && status.Automatic:
		record = cmp.Or(current.record, recordHeld)
	case status.Outcome == donav1.VariantStatus_OUTCOME_PROMOTED && status.State == donav1.VariantStatus_STATE_SERVING && status.Automatic:
		return recordStable, event{corev1.EventTypeNormal, "CanaryPromoted", name + " was promoted"}
	case slices.Contains(failures, status.Outcome):
		reason := cmp.Or(status.Rollout.GetReason(), status.Reason)
		record, e = recordRejected+reason, event{corev1.EventTypeWarning, "CanaryRolledBack", rolledBack + name + ": " + reason}
		if strings.HasPrefix(current.record, recordRejected) {
			record = current.record // the first reason stays
		}
	case !status.Automatic:
		return skip(corev1.EventTypeWarning, notAutomatic)
	}
	if record == current.record {
		return record, event{}
	}
	return record, e
}

var failures = []donav1.VariantStatus_Outcome{
	donav1.VariantStatus_OUTCOME_ROLLED_BACK, donav1.VariantStatus_OUTCOME_ABORTED, donav1.VariantStatus_OUTCOME_SUPERSEDED,
}

func (r replicaSet) describe() string { return r.variant() + " (" + r.Annotations[imageKey] + ")" }

// request returns nil if the operator manages the variants, or the service is not known.
func (w workload) request(stable replicaSet, canary *replicaSet) *donav1.SyncVariantsRequest {
	if w.service == "" || w.replicaSets[0].label != "" {
		return nil
	}
	req := &donav1.SyncVariantsRequest{
		Service: w.service, Revision: fmt.Sprint(w.UID, "/", w.replicaSets[0].revision()),
		Stable: &donav1.SyncedVariant{Name: stable.variant(), Image: stable.Annotations[imageKey]},
	}
	if canary != nil {
		req.Canary = &donav1.SyncedVariant{Name: canary.variant(), Image: canary.Annotations[imageKey]}
	}
	return req
}

// skipNotices tell the hosts about an update that proceeds without a canary because its service
// is ambiguous. Otherwise they could roll back the pods that are replacing all others.
func (w workload) skipNotices(p plan) (notices []*donav1.SyncVariantsRequest) {
	current := w.replicaSets[0]
	updating := slices.ContainsFunc(w.replicaSets[1:], func(r replicaSet) bool { return r.size() > 0 || len(r.pods) > 0 })
	if w.service != "" || current.label != "" || !updating || p.records[current.Name] != recordStable {
		return nil
	}
	for _, w.service = range w.services {
		notice := w.request(current, nil)
		notice.Skipped = true
		notices = append(notices, notice)
	}
	return notices
}

// restore keeps the stable pods at full strength during a canary, which Kubernetes does not.
// It first empties superseded ReplicaSets, or Kubernetes would remove the new stable pods.
func (w workload) restore(stable []replicaSet) (scale []resize) {
	if w.Spec.Paused { // Kubernetes would scale them back
		return nil
	}
	missing := ptr.Deref(w.Spec.Replicas, 1)
	for _, r := range w.replicaSets[1:] {
		if r.stable() {
			missing -= r.size()
		} else if r.size() > 0 {
			scale = append(scale, resize{r, 0})
		}
	}
	if len(scale) == 0 && missing > 0 {
		scale = append(scale, resize{stable[0], stable[0].size() + missing})
	}
	// After a scale-up from zero, Kubernetes has given all replicas to the canary.
	surge, err := intstr.GetScaledValueFromIntOrPercent(w.Spec.Strategy.RollingUpdate.MaxSurge, int(ptr.Deref(w.Spec.Replicas, 1)), true)
	if current := w.replicaSets[0]; err == nil && len(scale) == 0 && missing == 0 && int(current.size()) > surge {
		scale = append(scale, resize{current, int32(surge)})
	}
	return scale
}

// progress returns the Progressing condition if it has to change: to fail a rolled-back
// update, or to keep a long canary from exceeding the deadline.
func (w workload) progress(record string, status *donav1.VariantStatus, now time.Time) *appsv1.DeploymentCondition {
	deadline := ptr.Deref(w.Spec.ProgressDeadlineSeconds, math.MaxInt32)
	i := slices.IndexFunc(w.Status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == appsv1.DeploymentProgressing })
	if i < 0 || deadline == math.MaxInt32 || ptr.Deref(w.Spec.Replicas, 1) == 0 { // Kubernetes would overwrite it
		return nil
	}
	old, next, name := w.Status.Conditions[i], w.Status.Conditions[i], w.replicaSets[0].describe()
	stale := now.Sub(old.LastUpdateTime.Time) > time.Duration(deadline)*time.Second/3
	switch reason, rejected := strings.CutPrefix(record, recordRejected); {
	case rejected && old.Message != rolledBack+name+": "+reason:
		next.Status, next.Reason, next.Message = corev1.ConditionFalse, deadlineExceeded, rolledBack+name+": "+reason
	case !rejected && !w.Spec.Paused && status.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT && (stale || old.Status == corev1.ConditionFalse):
		next.Status, next.Reason, next.Message = corev1.ConditionTrue, "ReplicaSetUpdated", "Dodona is analyzing "+name
	default:
		return nil
	}
	if next.LastUpdateTime = metav1.NewTime(now); next.Status != old.Status {
		next.LastTransitionTime = next.LastUpdateTime
	}
	return &next
}

// report returns the workload's alarm, if any.
func (w workload) report(record string, stable []replicaSet, status *donav1.VariantStatus) string {
	current := w.replicaSets[0]
	reason, rejected := strings.CutPrefix(record, recordRejected)
	switch setting := cmp.Or(w.unsafeStrategy(), w.problem); {
	case rejected:
		return fmt.Sprintf("%s was rolled back; revert the template or run kubectl rollout undo --to-revision=%d: %s", current.describe(), stable[0].revision(), reason)
	case !current.gated():
	case status.GetState() == donav1.VariantStatus_STATE_QUARANTINED:
		return current.describe() + " was rolled back after its promotion; revert the template or run kubectl rollout undo"
	case setting != "":
		return "updates get no canary: " + setting
	case status != nil && !status.Automatic:
		return "updates get no canary: " + notAutomatic
	}
	return ""
}
