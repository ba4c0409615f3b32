package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestStoppedPodsEndTheirCallers kills the chart's proxies, which are no endpoints.
func TestStoppedPodsEndTheirCallers(t *testing.T) {
	r := install(t, false)
	r.startController()
	r.operate("policy set checkout --last-resort=false")
	r.operate("region set eu --boundary eu")
	deleted, kept := r.killProxy(), r.killProxy()
	r.awaitMissing(deleted, kept)

	// The controller remembers a deletion until a host is back.
	terminate(r.hosts[0])
	r.api(http.MethodDelete, podPath(deleted)+"?gracePeriodSeconds=0", "", nil)
	r.startHost(0)
	r.awaitMissing(kept)

	// A pod shows its eviction also to a controller that starts later.
	terminate(r.controller)
	r.patch(podPath(kept)+"/status", `{"status": {"phase": "Failed", "reason": "Evicted"}}`)
	r.startController()
	r.awaitMissing()
}

// killProxy starts a proxy, kills it once it has reported, and returns its pod when it is missing.
func (r *release) killProxy() *corev1.Pod {
	p := r.component("proxy")
	agent := r.startContainer(p, p.Spec.InitContainers[0])
	defer terminate(agent)
	// A proxy at the same address would end its predecessor.
	listen := fmt.Sprintf("--listen=%s:8080", p.Status.PodIP)
	proxy := r.startContainer(p, p.Spec.Containers[0], "--region=eu", listen)
	r.awaitStatus("the proxy's report", func(s *donav1.StatusReply) bool { return s.GetWatchers().GetOnCurrentVersion() == 1 })
	proxy.Kill()
	r.await("the proxy to be missing", func() (bool, any) {
		callers, err := r.missingCallers()
		caller := callers[p.Namespace+"/"+p.Name]
		p.Status.PodIP = caller.GetAddress() // all pods share one network namespace
		return caller != nil, []any{callers, err}
	})
	r.setReady(p, corev1.ConditionFalse)
	return p
}

// missingCallers returns the missing callers by pod.
func (r *release) missingCallers() (map[string]*donav1.MissingCaller, error) {
	reply, err := donav1.NewCallersClient(r.conns[0]).ListMissingCallers(r.Context(), new(donav1.ListMissingCallersRequest))
	callers := map[string]*donav1.MissingCaller{}
	for _, c := range reply.GetCallers() {
		callers[c.GetPod()] = c
	}
	return callers, err
}

// awaitMissing waits until exactly the callers of these pods are missing.
func (r *release) awaitMissing(pods ...*corev1.Pod) {
	r.Helper()
	var names []string
	for _, p := range pods {
		names = append(names, p.Namespace+"/"+p.Name)
	}
	r.await("the missing callers ["+strings.Join(names, ", ")+"]", func() (bool, any) {
		callers, err := r.missingCallers()
		same := err == nil && len(callers) == len(names)
		for _, name := range names {
			same = same && callers[name] != nil
		}
		return same, []any{callers, err}
	})
}
