package canary

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

// maxDialedPods limits the connections to the pods of one ReplicaSet.
const maxDialedPods = 3

// A network knows how a Service's requests would get to a pod. Its methods do not block.
type network interface {
	// listed reports whether a pod is, or may be, in an EndpointSlice of a Dodona service.
	listed(service string, p pod) bool
	// dial returns the result of the latest connection to a port.
	dial(p pod, port int32) dialResult
}

// unreachableStable returns why the Services lead to the current template but to no stable one, as
// after a release that also changes a selector or a port. It is empty if that is not established.
func (w workload) unreachableStable(n network) (problem string) {
	current := w.replicaSets[0]
	if w.service == "" || current.stable() || !current.gated() {
		return ""
	}
	stable := w.earlierStable()
	if slices.ContainsFunc(stable, replicaSet.hasReplicas) {
		stable = slices.DeleteFunc(stable, func(r replicaSet) bool { return !r.hasReplicas() })
	} else {
		stable = stable[:min(len(stable), 1)] // it is the one that a scale-up restores
	}
	for _, s := range w.exposedBy {
		for _, r := range stable {
			obstacle := w.obstacle(n, s, r)
			if obstacle == "" {
				return ""
			}
			if selects(s, current.Spec.Template) {
				problem = cmp.Or(problem, obstacle)
			}
		}
	}
	return problem
}

// obstacle returns why a Service does not reach a stable ReplicaSet, or "" if it may.
func (w workload) obstacle(n network, s *corev1.Service, r replicaSet) string {
	// Running pods may have labels that their template lacks.
	listed := slices.ContainsFunc(r.pods, func(p pod) bool { return n.listed(w.service, p) })
	if !selects(s, r.Spec.Template) && !listed {
		return "Service " + s.Name + " does not select the stable pods"
	}
	targets := routedPorts(s)
	reachable := slices.ContainsFunc(targets, func(target intstr.IntOrString) bool { return !w.onlyCurrentServes(n, r, target) })
	if reachable || len(targets) == 0 {
		return ""
	}
	return fmt.Sprintf("the stable pods do not serve the targetPort %s of Service %s", targets[0].String(), s.Name)
}

// routedPorts returns the target of the port that the Service's label names, or else of all its TCP ports.
func routedPorts(s *corev1.Service) (targets []intstr.IntOrString) {
	want := s.Labels[discovery.PortLabel]
	for _, p := range s.Spec.Ports {
		switch {
		case p.Protocol != corev1.ProtocolTCP:
		case want != "" && (want == p.Name || want == p.TargetPort.String()):
			return []intstr.IntOrString{p.TargetPort}
		default:
			targets = append(targets, p.TargetPort)
		}
	}
	return targets
}

// onlyCurrentServes reports whether the current ReplicaSet has a port that a stable one lacks.
// Containers can listen on a number without declaring it, so that requires connections.
func (w workload) onlyCurrentServes(n network, stable replicaSet, target intstr.IntOrString) bool {
	current := w.replicaSets[0]
	onlyCurrentDeclares := current.declares(target.String()) && !stable.declares(target.String())
	if target.Type == intstr.String {
		return onlyCurrentDeclares
	}
	pods, allRefused := stable.longestRunning(), true
	if len(pods) == 0 {
		return false
	}
	for _, p := range pods {
		result := n.dial(p, target.IntVal)
		if result == accepted || result == notDialed {
			return false
		}
		allRefused = allRefused && result == refused
	}
	// A network policy can refuse connections too, and a pod without a readiness probe may still be
	// starting. Neither explains a refusal if a pod that was created later accepts the connection.
	accepts := func(p pod) bool {
		return !pods[0].runningSince().After(p.CreationTimestamp.Time) && n.dial(p, target.IntVal) == accepted
	}
	if allRefused && slices.ContainsFunc(current.longestRunning(), accepts) {
		return true
	}
	return onlyCurrentDeclares && slices.ContainsFunc(stable.ports(), func(port string) bool {
		_, err := strconv.Atoi(port)
		return err == nil && !current.declares(port)
	})
}

// ports returns the names and numbers of the TCP ports in the template.
func (r replicaSet) ports() []string { return strings.Fields(r.Annotations[portsKey]) }

func (r replicaSet) declares(port string) bool { return slices.Contains(r.ports(), port) }

func (r replicaSet) longestRunning() []pod {
	pods := slices.DeleteFunc(slices.Clone(r.pods), func(p pod) bool { return !p.running() || p.Status.PodIP == "" })
	slices.SortFunc(pods, func(a, b pod) int {
		return cmp.Or(a.runningSince().Compare(b.runningSince()), cmp.Compare(a.UID, b.UID))
	})
	return pods[:min(len(pods), maxDialedPods)]
}

func (p pod) runningSince() time.Time {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.ContainersReady {
			return c.LastTransitionTime.Time
		}
	}
	return time.Time{}
}
