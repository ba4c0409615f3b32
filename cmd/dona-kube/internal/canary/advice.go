package canary

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

const defaultHistoryLimit = 10

// stickyAnnotations turn on an ingress controller's cookie, which then names a proxy instead of a pod.
var stickyAnnotations = []string{
	"traefik.ingress.kubernetes.io/service.sticky.cookie", "haproxy.org/cookie-persistence", "haproxy-ingress.github.io/affinity",
}

// advice returns the Warnings about a held or rolled-back update that raise no alarm, because
// they describe a risk and not a fault.
func (w workload) advice(record string, stable []replicaSet) (all []event) {
	warn := func(reason, message string) {
		if message != "" {
			all = append(all, event{corev1.EventTypeWarning, reason, message})
		}
	}
	warn("StableAtRisk", w.historyRisk(stable[0]))
	if _, unavailable := w.limits(); unavailable > 0 {
		warn("StableAtRisk", fmt.Sprintf("only %d of %d pods serve until the update ends, because %s", max(0, w.replicas()-unavailable), w.replicas(), w.unsafeStrategy()))
	}
	for _, key := range []string{approveKey, acceptKey, skipKey} {
		warn("InvalidAnnotation", w.ambiguousVersion(key, stable[0]))
	}
	if len(w.services) == 0 && w.problem != "" {
		warn("InvalidService", "the update waits, and its pods may get no requests, because "+w.problem)
	}
	if record != recordHeld {
		return all
	}
	for _, s := range w.selectedBy {
		warn("CanaryExposed", directRouting(s))
		if w.proxies.Enabled {
			warn("SessionsAtRisk", stickyRouting(s))
		}
	}
	return all
}

// historyRisk warns that Kubernetes will delete the stable ReplicaSet as soon as it is empty.
func (w workload) historyRisk(stable replicaSet) string {
	limit := int(ptr.Deref(w.Spec.RevisionHistoryLimit, defaultHistoryLimit))
	age := slices.IndexFunc(w.replicaSets, func(r replicaSet) bool { return r.Name == stable.Name })
	if age <= limit {
		return ""
	}
	return fmt.Sprintf("the stable ReplicaSet %s is beyond revisionHistoryLimit %d, so scaling to 0 would delete it and release %s; raise the limit to %d or more, or revert the template",
		stable.Name, limit, w.replicaSets[0].describe(), age)
}

// ambiguousVersion explains an annotation that names an image of both versions. It may be left
// from the previous release, or be meant for a change of configuration.
func (w workload) ambiguousVersion(key string, stable replicaSet) string {
	canary := w.replicaSets[0]
	version, argument, hasArgument := strings.Cut(w.Annotations[key], "=")
	version = strings.TrimSpace(version)
	if !canary.isNamed(version) || !stable.isNamed(version) {
		return ""
	}
	value := canary.variant()
	if hasArgument {
		value += "=" + strings.TrimSpace(argument)
	}
	return clip(fmt.Sprintf("%s: it has no effect, because the stable version has the image %s too; if it is meant for this update, set it to %s", key, version, value))
}

// directRouting names an annotation with which a cloud load balancer targets pods instead of the Service.
func directRouting(s *corev1.Service) string {
	const albTargets, endpointGroups = "alb.ingress.kubernetes.io/target-type", "cloud.google.com/neg"
	var groups struct {
		Ingress bool           `json:"ingress"`
		Ports   map[string]any `json:"exposed_ports"`
	}
	_ = json.Unmarshal([]byte(s.Annotations[endpointGroups]), &groups) // GKE ignores an invalid value too
	var setting string
	switch {
	case s.Annotations[albTargets] == "ip":
		setting = albTargets + ": ip"
	case groups.Ingress || len(groups.Ports) > 0:
		setting = endpointGroups
	default:
		return ""
	}
	return fmt.Sprintf("Service %s has %s; a load balancer that uses it skips Dodona's proxies, and may send the canary requests that are not measured", s.Name, setting)
}

func stickyRouting(s *corev1.Service) string {
	for _, key := range stickyAnnotations {
		if value := s.Annotations[key]; value != "" && !strings.EqualFold(value, "false") {
			return fmt.Sprintf("Service %s has %s; a session that starts on a joined proxy does not stay on one pod, so turn off join and send all requests through dona proxy with --sticky", s.Name, key)
		}
	}
	return ""
}
