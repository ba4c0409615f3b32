package canary

import (
	"slices"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// minPodAge limits the churn if rolled-back pods are replaced after all, because the admission
// policy is missing or has not seen the record yet.
const minPodAge = 20 * time.Second

// restore keeps the stable pods at full strength during a canary, which Kubernetes does not.
// It first empties superseded ReplicaSets, or Kubernetes would remove the new stable pods.
func (w workload) restore(stable []replicaSet) (scale []resize) {
	if w.Spec.Paused { // Kubernetes would scale them back
		return nil
	}
	surge, unavailable := w.limits()
	missing := w.replicas() - unavailable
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
	if current := w.replicaSets[0]; len(scale) == 0 && missing == 0 && current.size() > surge+unavailable {
		scale = append(scale, resize{current, surge + unavailable})
	}
	return scale
}

// rolledBackPods returns the pods to delete. Otherwise they would keep doing background work, and
// an autoscaler would count their memory. They stay while the host may still need them to serve.
func (w workload) rolledBackPods(record string, stable []replicaSet, status *donav1.VariantStatus, now time.Time) (pods []pod) {
	current := w.replicaSets[0]
	ended := status != nil && status.State != donav1.VariantStatus_STATE_ROLLING_OUT
	if !w.removable || !ended || !isRejected(record) || !isRejected(current.record) || !slices.ContainsFunc(stable, replicaSet.serves) {
		return nil
	}
	for _, p := range current.pods {
		if p.active() && now.Sub(p.CreationTimestamp.Time) >= minPodAge {
			pods = append(pods, p)
		}
	}
	return pods
}

// retryDenied ends the backoff, of up to 17 minutes, of a ReplicaSet whose pods the admission policy
// no longer denies. Kubernetes scales it up again immediately.
func (w workload) retryDenied() []resize {
	current := w.replicaSets[0]
	denied := strings.Contains(current.creationFailure(), rolledBack) && current.Status.Replicas == 0 && !slices.ContainsFunc(current.pods, pod.active)
	if !denied || isRejected(current.record) || current.size() == 0 || current.Status.ObservedGeneration < current.Generation || w.Spec.Paused {
		return nil
	}
	return []resize{{current, 0}}
}
