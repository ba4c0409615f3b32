package discovery

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// A GatedPod adds what an EndpointSlice does not show about a pod with the canary gate.
type GatedPod struct {
	Variant   string
	Healthy   bool // ready, or it would be without the gate
	Leaving   bool // evicted, or on a silent node: not a crash
	CrashLoop bool // published although it was never healthy, so that its rollout fails
	Hidden    bool // not published yet, because the hosts do not know its variant
}

func (g GatedPod) adjust(s state) state {
	switch {
	case s == notReady && g.Leaving:
		return stopped
	case s == notReady && g.Healthy:
		return ready
	}
	return s
}

// SetGated replaces the gated pods of a namespace, by UID. nil means that they are not known
// yet: until then, the endpoints of pods without a variant label do not change.
func (x *Index) SetGated(namespace string, pods map[string]GatedPod) {
	x.update(func() {
		old := x.gated[namespace]
		x.gated[namespace] = pods
		if old == nil {
			for uid := range x.slicesOf {
				x.markPod(uid)
			}
		}
		for _, side := range []map[string]GatedPod{old, pods} {
			for uid := range side {
				if old[uid] != pods[uid] {
					x.markPod(uid)
				}
			}
		}
	})
}

// SetGatedProblems replaces the problems of gated Deployments.
func (x *Index) SetGatedProblems(problems []string) {
	x.update(func() { x.gatedProblems = problems })
}

// SkippedServices returns why new pods of a namespace get no endpoint, by service.
func (x *Index) SkippedServices(namespace string) map[string]string {
	x.mu.Lock()
	defer x.mu.Unlock()
	problems := map[string]string{}
	for _, s := range x.slices {
		for _, m := range s.members { // all have the same namespace and port
			if m.namespace == namespace && m.port == 0 {
				problems[s.service] = max(problems[s.service], s.problem)
			}
			break
		}
	}
	for key, p := range x.skipped {
		conflicts := errors.Is(p.cause, errPortConflict) && time.Since(p.since) >= reportAfter
		if conflicts && p.namespace == namespace && problems[key.Service] == "" {
			problems[key.Service] = fmt.Sprintf("new pods are skipped: several Services with the label %s=%s select them with different ports; keep the label on one of them",
				ServiceLabel, key.Service)
		}
	}
	return problems
}

// MayList reports whether a pod is in an EndpointSlice of a service, or that is not known.
func (x *Index) MayList(service, uid string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return !x.synced || slices.ContainsFunc(x.slicesOf[uid], func(name string) bool { return x.slices[name].service == service })
}
