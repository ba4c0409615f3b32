// Package podends tells the hosts when the processes of a pod have stopped, so that a caller
// that was killed is no longer missing. It reports only what the API server has shown about a
// pod of this cluster. That a pod is absent proves nothing, because it may run in another cluster.
package podends

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// tolerance covers Kubernetes' timestamps, which are rounded down to a second, and clocks that
// differ a little.
const tolerance = 2 * time.Second

// A pod is what is kept of each pod of the cluster.
type pod struct {
	metav1.ObjectMeta
	addresses []string      // its own and its node's, which hosts outside the cluster may see instead
	grace     time.Duration // for which its containers can outlive a forced deletion
	finished  bool          // it has succeeded or failed, as after an eviction, and will never run again
	stopped   time.Time     // see lastStop
}

func summarize(p *corev1.Pod) *pod {
	s := &pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, UID: p.UID, ResourceVersion: p.ResourceVersion, CreationTimestamp: p.CreationTimestamp},
		finished:   p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed,
		stopped:    lastStop(p),
	}
	if seconds := p.Spec.TerminationGracePeriodSeconds; seconds != nil {
		s.grace = time.Duration(*seconds) * time.Second
	}
	for _, ip := range p.Status.PodIPs {
		s.addresses = append(s.addresses, ip.IP)
	}
	for _, ip := range p.Status.HostIPs {
		s.addresses = append(s.addresses, ip.IP)
	}
	return s
}

// lastStop returns when the only container that can have a caller last stopped. It is zero if
// there are several, because a caller does not report its container and may still run in another.
func lastStop(p *corev1.Pod) time.Time {
	sidecars := slices.DeleteFunc(slices.Clone(p.Spec.InitContainers), func(c corev1.Container) bool { return c.RestartPolicy == nil })
	candidates := slices.DeleteFunc(slices.Concat(sidecars, p.Spec.Containers), isAgent)
	if len(candidates) != 1 || len(p.Spec.EphemeralContainers) > 0 {
		return time.Time{}
	}
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if s.Name != candidates[0].Name {
			continue
		}
		for _, run := range []*corev1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
			if run != nil {
				return run.FinishedAt.Time
			}
		}
	}
	return time.Time{}
}

// isAgent recognizes the documented sidecar, which calls no service.
func isAgent(c corev1.Container) bool {
	agent := []string{"dona", "svid", "agent"}
	return len(c.Command) >= len(agent) && slices.Equal(c.Command[:len(agent)], agent)
}

// An end says that the callers that started in a pod between two times have stopped.
type end struct {
	addresses   []string
	created, at time.Time
	grace       time.Duration // for which they can still be heard after at
	noticed     time.Time
}

// covers reports whether a caller with the pod's name is among those that have stopped.
func (e end) covers(caller *donav1.MissingPod) bool {
	started, heard := time.UnixMilli(caller.GetStartedUnixMs()), time.UnixMilli(caller.GetSinceUnixMs())
	ranThere := started.After(e.created.Add(-tolerance)) && started.Before(e.at)
	return ranThere && heard.Before(e.at.Add(e.grace+tolerance)) && slices.Contains(e.addresses, caller.GetAddress())
}
