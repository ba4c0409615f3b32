package canary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
	"github.com/dodona-project/dodona/cmd/dona-kube/internal/join"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Values in the ConfigMap, whose keys are the names of ReplicaSets. The chart's admission
// policies read recordStable and recordRejected.
const (
	recordStable   = "stable"
	recordHeld     = "held"
	recordRejected = "rejected: " // followed by the reason

	// Values under a noteKey, for the current ReplicaSet.
	noteReleased    = "released after a rollback"
	noteCutOff      = "released after a rollback, for lack of reachable stable pods"
	noteUnavailable = "held with maxUnavailable " // followed by a percentage that rounded down to 0
)

// noteKey cannot be the name of a ReplicaSet.
func noteKey(r metav1.Object) string { return "note_" + string(r.GetUID()) }

const (
	notAutomatic  = "its service has no automatic rollouts; set rollout.auto with dona apply"
	stableDeleted = "it was rolled back, but Kubernetes has deleted the stable ReplicaSet; apply a good version, and set revisionHistoryLimit to at least the number of updates that may fail in a row"
	stableCutOff  = "it was rolled back, but its Service stopped reaching the stable pods; apply a good version, or revert both the Service and the template"
)

// An answer is the host's latest response for a workload.
type answer struct {
	request *donav1.SyncVariantsRequest
	status  *donav1.VariantStatus
	err     error
}

// statusOf ignores the response to an earlier request. The numbers of pods and proxies may differ.
func (a answer) statusOf(request *donav1.SyncVariantsRequest) *donav1.VariantStatus {
	sent := a.request
	if request == nil || sent.GetService() != request.Service || sent.GetRevision() != request.Revision ||
		!proto.Equal(sent.Stable, request.Stable) || !proto.Equal(sent.Canary, request.Canary) || !proto.Equal(sent.Control, request.Control) {
		return nil
	}
	return a.status
}

// A plan is the desired state of a workload, and the writes that lead to it.
type plan struct {
	records      map[string]string
	templates    []string
	event        event // describes the change of records
	notices      []notice
	open, remove []pod
	target       join.Target
	scale        []resize
	condition    *appsv1.DeploymentCondition
	request      *donav1.SyncVariantsRequest
	endpoints    map[string]discovery.GatedPod
	problem      string
}

type event struct{ kind, reason, message string }

type resize struct {
	replicaSet
	to int32
}

// decide is a pure function. It never removes a stable pod, and without a status
// from the host it neither promotes nor rejects a canary.
func decide(w workload, host answer, now time.Time) plan {
	p := plan{records: map[string]string{}, templates: w.stableTemplates(), endpoints: map[string]discovery.GatedPod{}}
	current, stable := w.replicaSets[0], w.earlierStable()
	for _, r := range stable {
		p.records[r.Name] = recordStable
	}
	record, event := w.verdict(stable, host)
	if record != "" {
		p.records[current.Name], p.event = record, event
	}
	if note := w.note(record, stable); note != "" {
		p.records[noteKey(current)] = note
	}
	if isRejected(record) {
		p.records[failedSettingsKey(current)] = w.failedSettings()
	}
	switch record {
	case recordStable:
		p.request = w.request(current, nil)
	case "": // not decided yet
	default:
		p.request = w.request(stable[0], &current)
	}
	status := host.statusOf(p.request)
	if record != recordStable && record != "" && w.settled() {
		p.scale, p.remove = w.restore(stable), w.rolledBackPods(record, stable, status, now)
		p.condition, p.notices = w.progress(record, status, now)
		for _, advice := range w.advice(record, stable) {
			p.notices = append(p.notices, notice{event: advice, key: advice.message})
		}
	}
	if current.record == recordStable && w.settled() {
		p.condition = w.releasedCondition(status, now)
	}
	rollout := status.GetRollout()
	switch {
	case record == recordHeld && status.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT:
		p.notices = append(p.notices, w.rolloutWarnings(rollout)...)
	case event.reason == "CanaryPromoted", event.reason == "CanaryRolledBack": // a short rollout can end between two polls
		rollout = host.status.GetRollout()
		p.notices = append(p.notices, w.rolloutWarnings(rollout)...)
	case isRejected(record) && w.settled():
		p.notices = append(p.notices, w.unusedSettings(status)...)
	}
	incidents := w.incidents(record, rollout)
	for _, i := range incidents {
		p.notices = append(p.notices, w.incidentNotice(i))
	}
	p.notices = append(p.notices, w.unusedAccept(record, status, incidents)...)
	if len(p.scale) == 0 {
		p.scale = w.retryDenied()
	}
	if record == recordHeld {
		probes := slices.Compact(slices.Sorted(slices.Values(append(current.probePaths(), stable[0].probePaths()...))))
		p.target = join.Target{Services: w.selectedBy, Probes: probes, Running: status.GetRollout().GetTrafficBasisPoints() > 0}
	}
	p.problem = w.report(record, stable, status)
	for _, warning := range w.warnings(record, stable, status) {
		p.notices, p.problem = append(p.notices, notice{event: warning, key: warning.message}), cmp.Or(p.problem, warning.message)
	}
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
				Variant: variant, Healthy: pod.healthy(), Hidden: !isStable && (i > 0 || status == nil), CrashLoop: !isStable && pod.crashLoop(),
				Leaving: !isStable && (!pod.active() || !pod.nodeReady || pod.is(corev1.DisruptionTarget)),
			}
		}
	}
	return p
}

// isRetry reports whether the current ReplicaSet is only a restart of one that was never released.
func (w workload) isRetry() bool {
	all := w.replicaSets
	return len(all) > 1 && all[1].gated() && !all[1].stable() && all[1].Annotations[fingerprintKey] == all[0].Annotations[fingerprintKey]
}

// note returns what else must be remembered about the current ReplicaSet.
func (w workload) note(record string, stable []replicaSet) string {
	switch current := w.replicaSets[0]; {
	case record == recordStable && (current.note == noteReleased || current.note == noteCutOff):
		return current.note
	case record == recordStable && isRejected(current.record) && len(stable) == 0:
		return noteReleased
	case record == recordStable && isRejected(current.record) && w.cutOff != "":
		return noteCutOff
	case record == recordStable, record == "":
		return ""
	case !w.settled():
		return current.note
	}
	return w.strategyNote()
}

// strategyNote tells a changed maxUnavailable, which releases a held version, from a percentage
// that exceeds 0 only because the Deployment has grown.
func (w workload) strategyNote() string {
	if update := w.Spec.Strategy.RollingUpdate; update != nil && strings.TrimSuffix(update.MaxUnavailable.String(), "%") != "0" {
		return noteUnavailable + update.MaxUnavailable.String()
	}
	return ""
}

func isRejected(record string) bool { return strings.HasPrefix(record, recordRejected) }

// verdict returns the record of the current ReplicaSet, and the event if that is a change. It holds
// an update only while that protects a stable version that the Service reaches, and never holds a
// return to a stable template.
func (w workload) verdict(stable []replicaSet, host answer) (string, event) {
	current := w.replicaSets[0]
	name, isNew := current.describe(), current.record == "" && !w.unrecorded
	skip := func(kind, why string) (string, event) {
		return recordStable, event{kind, "CanarySkipped", name + " rolls out without a canary: " + why}
	}
	switch {
	case current.stable(), !current.gated():
		return recordStable, event{}
	case !w.settled() && (isNew || len(stable) == 0):
		return "", event{}
	case w.settled() && w.unsafeStrategy() != "" && (current.note == "" || current.note != w.strategyNote()):
		return skip(corev1.EventTypeWarning, w.unsafeStrategy())
	case len(stable) == 0 && isRejected(current.record):
		return skip(corev1.EventTypeWarning, stableDeleted)
	// The next two apply only to a new version: neither is a reason to release a held one.
	case isNew && !w.isRetry() && w.problem != "":
		return skip(corev1.EventTypeWarning, w.problem)
	case len(stable) == 0, isNew && !w.isRetry() && !slices.ContainsFunc(stable, replicaSet.serves):
		if current.record == recordHeld || slices.ContainsFunc(stable, replicaSet.hasReplicas) {
			return skip(corev1.EventTypeWarning, "no stable pod is running")
		}
		return skip(corev1.EventTypeNormal, "no stable pod is running") // a first deploy, or no replicas
	case current.template() == stable[0].template():
		return skip(corev1.EventTypeNormal, "it is a restart of the stable version")
	case slices.Contains(w.stableTemplates(), current.template()):
		return skip(corev1.EventTypeNormal, "it is a return to an earlier stable version")
	case w.settled() && w.cutOff != "":
		return skip(corev1.EventTypeWarning, "no stable pod is running behind the Service: "+w.cutOff)
	}
	record, e := recordHeld, event{corev1.EventTypeNormal, "CanaryStarted", name + " is held until its rollout ends"}
	request := w.request(stable[0], &current)
	switch status := host.statusOf(request); {
	case status.GetState() == donav1.VariantStatus_STATE_UNSPECIFIED, status.State == donav1.VariantStatus_STATE_UNKNOWN && status.Automatic:
		record = cmp.Or(current.record, recordHeld)
	case status.Outcome == donav1.VariantStatus_OUTCOME_PROMOTED && status.State == donav1.VariantStatus_STATE_SERVING && status.Automatic:
		if request.Control.GetSkip() && status.Rollout.GetStepStartedUnix() == 0 {
			return skip(corev1.EventTypeNormal, "it is named in "+skipKey)
		}
		message := name + " was promoted: " + withRehearsalAdvice(cmp.Or(status.Rollout.GetReason(), status.Reason))
		return recordStable, event{corev1.EventTypeNormal, "CanaryPromoted", w.summarize(status.Rollout, message, "")}
	case slices.Contains(failures, status.Outcome):
		reason := sentences(w.withKubectlAdvice(cmp.Or(status.Rollout.GetReason(), status.Reason), status.Rollout), current.startupProblem(), w.undiscovered)
		message := w.summarize(status.Rollout, rolledBack+name+": "+reason, w.revertAdvice(stable[0]))
		record, e = recordRejected+reason, event{corev1.EventTypeWarning, "CanaryRolledBack", message}
		if isRejected(current.record) {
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
		req.JoinedProxies, req.ScaledToZero = uint32(w.proxies.Joined), w.replicas() == 0
		if surge, _ := w.limits(); w.replicas() > 0 {
			pods := int64(min(surge, w.replicas()))
			req.ShareLimit = uint32(10_000 * pods / (pods + int64(w.replicas())))
		}
	}
	req.Control, _ = w.control(stable, canary) // warnings reports its problems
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
