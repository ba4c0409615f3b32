package canary

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/join"
)

const (
	gate corev1.PodConditionType = "dodona/promoted"

	revisionKey = "deployment.kubernetes.io/revision"
	historyKey  = "deployment.kubernetes.io/revision-history"
)

// A workload is a Deployment that has the gate, or had it before.
type workload struct {
	*appsv1.Deployment
	replicaSets []replicaSet // at least one; the newest revision comes first
	service     string       // empty unless it is the only Deployment of exactly one Dodona service
	services    []string     // all Dodona services that have its pods
	problem     string       // why a canary would be ineffective
	unrecorded  bool         // the ConfigMap is missing, so a version without a record may not be new

	savedTemplates []string // the stable ones, as the ConfigMap lists them

	selectedBy   []*corev1.Service // the Services with the label of one of services
	exposedBy    []*corev1.Service // the Services with the label of service, whatever they select
	cutOff       string            // why those reach the current ReplicaSet, but no stable one
	leak         string            // how canary pods may get requests that Dodona does not route
	proxies      join.Status
	removable    bool   // rolled-back pods are not replaced
	undiscovered string // why its new pods get no endpoint
}

type replicaSet struct {
	*appsv1.ReplicaSet
	label  string // its variant label, which takes the place of the hash
	record string // its entry in the ConfigMap
	note   string // likewise, under noteKey
	pods   []pod

	failedSettings string // its entry under failedSettingsKey
}

type pod struct {
	*corev1.Pod
	nodeReady bool
}

func isGate(g corev1.PodReadinessGate) bool { return g.ConditionType == gate }

func hasGate(spec *corev1.PodSpec) bool { return slices.ContainsFunc(spec.ReadinessGates, isGate) }

// settled reports whether Kubernetes has acted on the Deployment's spec, and the caches agree
// on the result.
func (w workload) settled() bool {
	return w.Status.ObservedGeneration >= w.Generation && w.Annotations[revisionKey] == w.replicaSets[0].Annotations[revisionKey]
}

// unsafeStrategy names the setting with which a held update would remove stable pods.
func (w workload) unsafeStrategy() string {
	if w.Spec.Strategy.RollingUpdate == nil {
		return "strategy.type is Recreate; use RollingUpdate with maxUnavailable: 0"
	}
	if _, unavailable := w.limits(); unavailable > 0 {
		return "strategy.rollingUpdate.maxUnavailable is " + w.Spec.Strategy.RollingUpdate.MaxUnavailable.String() + "; set it to 0"
	}
	return ""
}

func (w workload) replicas() int32 { return ptr.Deref(w.Spec.Replicas, 1) }

// limits resolves maxSurge and maxUnavailable as Kubernetes does. Both are 0 with Recreate.
func (w workload) limits() (surge, unavailable int32) {
	update := w.Spec.Strategy.RollingUpdate
	if update == nil {
		return 0, 0
	}
	resolve := func(limit *intstr.IntOrString, roundUp bool) int32 {
		n, _ := intstr.GetScaledValueFromIntOrPercent(limit, int(max(w.replicas(), 1)), roundUp) // the API server has validated it
		return int32(n)
	}
	surge, unavailable = resolve(update.MaxSurge, true), resolve(update.MaxUnavailable, false)
	if surge == 0 {
		unavailable = max(unavailable, 1)
	}
	return surge, unavailable
}

func selects(s *corev1.Service, t corev1.PodTemplateSpec) bool {
	return len(s.Spec.Selector) > 0 && labels.ValidatedSetSelector(s.Spec.Selector).Matches(labels.Set(t.Labels))
}

// leak names the setting with which a Service sends traffic to pods that are not ready.
func leak(s *corev1.Service) string {
	const awsTargets = "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"
	switch {
	case s.Spec.PublishNotReadyAddresses:
		return "Service " + s.Name + " has publishNotReadyAddresses, which exposes canary pods"
	case s.Annotations[awsTargets] == "ip":
		return "Service " + s.Name + " has " + awsTargets + ": ip, which exposes canary pods"
	}
	return ""
}

func (r replicaSet) size() int32 { return ptr.Deref(r.Spec.Replicas, 1) }

func (r replicaSet) hasReplicas() bool { return r.size() > 0 }

func (r replicaSet) gated() bool { return hasGate(&r.Spec.Template.Spec) }

func (r replicaSet) variant() string {
	return cmp.Or(r.label, r.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
}

func (r replicaSet) revision() int {
	n, _ := strconv.Atoi(r.Annotations[revisionKey]) // 0 sorts last
	return n
}

// firstRevision differs from revision if the template has returned to this ReplicaSet.
func (r replicaSet) firstRevision() int {
	first, _, _ := strings.Cut(r.Annotations[historyKey], ",")
	if n, err := strconv.Atoi(first); err == nil {
		return n
	}
	return r.revision()
}

// stable also trusts the pods, so that a missing or emptied ConfigMap loses nothing that runs.
func (r replicaSet) stable() bool {
	return r.record == recordStable || r.size() > 0 && slices.ContainsFunc(r.pods, func(p pod) bool { return p.active() && !p.closed() })
}

// serves also reads the ReplicaSet, because the pod cache may lag behind it.
func (r replicaSet) serves() bool {
	return r.size() > 0 && (slices.ContainsFunc(r.pods, pod.running) || r.Status.ReadyReplicas > 0)
}

func (r replicaSet) probePaths() []string { return strings.Fields(r.Annotations[probesKey]) }

func (p pod) is(condition corev1.PodConditionType) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == condition && c.Status == corev1.ConditionTrue })
}

func (p pod) active() bool {
	return p.DeletionTimestamp == nil && p.Status.Phase != corev1.PodFailed && p.Status.Phase != corev1.PodSucceeded
}

func (p pod) running() bool { return p.active() && p.is(corev1.ContainersReady) }

func (p pod) closed() bool { return hasGate(&p.Spec) && !p.is(gate) }

// healthy checks the node, because ContainersReady stays true when it falls silent.
func (p pod) healthy() bool {
	return p.nodeReady && p.is(corev1.ContainersReady) &&
		!slices.ContainsFunc(p.Spec.ReadinessGates, func(g corev1.PodReadinessGate) bool { return !isGate(g) && !p.is(g.ConditionType) })
}

// crashLoop tolerates one restart, as a rollout does by default.
func (p pod) crashLoop() bool {
	return slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.RestartCount > 1 && !c.Ready })
}

// creationFailure returns why the ReplicaSet cannot create pods, such as a quota.
func (r replicaSet) creationFailure() string {
	for _, c := range r.Status.Conditions {
		if c.Type == appsv1.ReplicaSetReplicaFailure && c.Status == corev1.ConditionTrue {
			return c.Message
		}
	}
	return ""
}

// startupProblem returns what Kubernetes knows about why the pods do not run.
func (r replicaSet) startupProblem() string {
	var problems []string
	if failure := r.creationFailure(); failure != "" && !strings.Contains(failure, rolledBack) {
		problems = append(problems, "FailedCreate: "+failure)
	}
	for _, p := range r.pods {
		for _, c := range p.Status.Conditions {
			if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
				problems = append(problems, c.Reason+": "+c.Message)
			}
		}
		for _, c := range p.Status.ContainerStatuses {
			if w := c.State.Waiting; w != nil && w.Reason != "ContainerCreating" && w.Reason != "PodInitializing" {
				problems = append(problems, w.Reason+": "+w.Message)
			}
		}
	}
	if len(problems) == 0 {
		return ""
	}
	return clip(slices.Min(problems)) // the order of the pods varies
}
