package e2e

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// BenchmarkPods measures one pod's readiness change in a service of 500 and of 5,000 pods
// with one watcher. CPU times include the background work during the measurement.
func BenchmarkPods(b *testing.B) {
	const changes = 100
	r := install(b, false)
	r.create("namespaces/shop/services", r.guide("apiVersion"))
	client, err := dona.Dial(b.Context(), hostIPs[0]+":7600", dona.WithIdentity(r.admin), dona.WithoutCache(), dona.WithCaller("bench", "eu"))
	r.check(err)
	defer func() { _ = client.Close() }()
	watcher := client.Service("checkout")

	var pods []*corev1.Pod
	var costs []float64
	for _, size := range []int{500, 5000} {
		r.manager.Kill() // it would reconcile the whole service for each pod
		for len(pods) < size {
			pods = append(pods, r.readyPod(len(pods)))
		}
		r.startManager()
		r.startController()
		r.await("all endpoints", func() (bool, any) {
			endpoints, _ := watcher.Endpoints()
			return len(endpoints) == size, len(endpoints)
		})
		peak := r.peakMB(r.controller)
		terminate(r.controller)
		r.startController() // lists everything at once

		controller, host := r.cpu(r.controller), r.cpu(r.hosts[0])
		pace := time.Tick(300 * time.Millisecond) // the same background work at both sizes
		for i := range changes / 2 {
			for _, ready := range []corev1.ConditionStatus{corev1.ConditionFalse, corev1.ConditionTrue} {
				<-pace
				r.changeReadiness(pods[i*2*size/changes], ready)
			}
		}
		cost := (r.cpu(r.controller) - controller) / changes
		peak, costs = max(peak, r.peakMB(r.controller)), append(costs, cost)
		b.Logf("%d pods: controller peak RSS %.0f MB; CPU per change: controller %.2f ms, host %.2f ms", size, peak, cost, (r.cpu(r.hosts[0])-host)/changes)
		terminate(r.controller)
	}
	b.ReportMetric(costs[1]/costs[0], "controller-cost-ratio")
	b.ReportMetric(0, "ns/op")
}

func (r *release) readyPod(i int) *corev1.Pod {
	p := new(corev1.Pod)
	r.api(http.MethodPost, "namespaces/shop/pods", fmt.Sprintf(`metadata:
  name: checkout-%d
  labels: {app: checkout, dodona/variant: v1}
  annotations: {note: %s}
spec: {nodeName: node, serviceAccountName: checkout, containers: [{name: app, image: app}]}`, i, strings.Repeat("x", 2000)), p)
	r.assignIP(p)
	r.setReady(p, corev1.ConditionTrue)
	return p
}

// changeReadiness returns when the host has the change, so that no two are combined.
func (r *release) changeReadiness(p *corev1.Pod, ready corev1.ConditionStatus) {
	r.setReady(p, ready)
	r.await("the change", func() (bool, any) {
		drain, err := donav1.NewControlPlaneClient(r.conns[0]).GetDrainStatus(r.Context(), &donav1.GetDrainStatusRequest{Service: "checkout", EndpointId: string(p.UID)})
		return err == nil && drain.Withdrawn == (ready == corev1.ConditionFalse), err
	})
}

// cpu returns a process's CPU time in milliseconds.
func (s *sandbox) cpu(p process) float64 {
	var used unix.Timespec
	s.check(unix.ClockGettime(int32(^p.PID()<<3|2), &used)) // the ID that clock_getcpuclockid computes
	return float64(used.Nano()) / 1e6
}

func (s *sandbox) peakMB(p process) (mb float64) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	s.check(err)
	_, value, _ := strings.Cut(string(status), "VmHWM:")
	var kib float64
	_, err = fmt.Sscan(value, &kib)
	s.check(err)
	return kib * 1024 / 1e6
}

// BenchmarkGatedPods measures the controller's memory with --canary and 5,000 pods of one
// Deployment, and checks that it then makes no API writes.
func BenchmarkGatedPods(b *testing.B) {
	const size = 5000
	r := install(b, false)
	r.enableCanaries("large")
	a := app{release: r, name: "large"}
	a.expose()
	r.create(a.deployments(), strings.Replace(gatedDeployment, "replicas: 4", "replicas: 0", 1))
	var sets appsv1.ReplicaSetList
	r.await("the ReplicaSet", func() (bool, any) {
		r.api(http.MethodGet, "/apis/apps/v1/namespaces/large/replicasets", "", &sets)
		return len(sets.Items) > 0, nil
	})
	owner := sets.Items[0]

	r.manager.Kill() // it would reconcile the whole service for each pod
	a.scale(size)
	r.patch("/apis/apps/v1/namespaces/large/replicasets/"+owner.Name, fmt.Sprintf(`{"spec": {"replicas": %d}}`, size))
	for i := range size {
		p := new(corev1.Pod)
		r.api(http.MethodPost, "namespaces/large/pods", fmt.Sprintf(`metadata:
  name: web-%d
  labels: {app: web, simulated: "yes", pod-template-hash: %q}
  annotations: {note: %s}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: %s, uid: %s, controller: true}]
spec: {nodeName: node, %s, containers: [{name: app, image: app}]}`, i, owner.Labels["pod-template-hash"], strings.Repeat("x", 2000), owner.Name, owner.UID, gateLine), p)
		r.assignIP(p)
		r.patch(podPath(p)+"/status", fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %q, "conditions": [
			{"type": "Ready", "status": "True"}, {"type": "ContainersReady", "status": "True"}, {"type": "dodona/promoted", "status": "True"}]}}`, p.Status.PodIP))
	}
	r.startManager()
	var peak float64
	for range 2 { // the second start also reads the hosts' copy
		r.startController()
		a.awaitService("all endpoints", func(s *donav1.StatusReply) bool { return len(s.Config.Endpoints) == size })
		r.awaitNoWrites(1)
		peak = max(peak, r.peakMB(r.controller))
		terminate(r.controller)
	}
	if b.ReportMetric(peak, "peak-MB"); peak >= 150 {
		b.Errorf("the controller's peak RSS is %.0f MB, want under 150", peak)
	}
	b.ReportMetric(0, "ns/op")
}
