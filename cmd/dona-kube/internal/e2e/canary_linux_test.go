package e2e

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const proxyURL = "http://127.0.0.1:8000"

// TestChart is one scenario, because a cluster is expensive to start.
func TestChart(t *testing.T) {
	begin := time.Now()
	passed := func(phase string) { t.Logf("%s: passed after %.0f s", phase, time.Since(begin).Seconds()) }
	s := &shop{release: install(t, true)}
	s.hostPods[1] = s.component("host")
	passed("install")
	ofDeletedPod := s.testTokens()
	passed("tokens")
	s.testCanary()
	passed("canary")
	s.expectEnrollment(ofDeletedPod, "--out late", "token is invalid") // the API server caches reviews for 10 s
	s.testSkippedObjects()
	passed("skipped objects")
	s.testUpgrade()
	passed("upgrade")
	s.testAPIServerOutage()
	passed("API server outage")

	s.awaitOutput("dona-kube purge --identity admin", "still running")
	if code := s.controller.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("the controller exited with %d", code)
	}
	s.awaitEndpoints("us")
	// Four pods and three replacements: no restart or outage removed anything else.
	if gone := s.audit("checkout", "endpoint.gone"); len(gone) != 3 {
		t.Errorf("%d endpoints were removed, want 3: %v", len(gone), gone)
	}
	s.operate("store check")
	s.awaitOutput("dona-kube purge --identity admin", "endpoints of controller kubernetes")
	s.awaitStatus("the purge", func(status *donav1.StatusReply) bool { return len(status.Config.Endpoints) == 0 })
}

// shop runs the pods of the service checkout.
type shop struct {
	*release
	pods     []*appPod
	requests atomic.Int64 // completed through the proxy
}

type appPod struct {
	*corev1.Pod
	server      http.Server
	lastRequest atomic.Int64 // the value of requests when it was last called
}

func (s *shop) deploy(variant string) {
	s.create("/apis/apps/v1/namespaces/shop/deployments", fmt.Sprintf(`metadata: {name: checkout-%[1]s}
spec:
  replicas: 2
  selector: {matchLabels: {dodona/variant: %[1]s}}
  template:
    metadata: {labels: {app: checkout, dodona/variant: %[1]s, topology.kubernetes.io/region: ignored}}
    spec: {serviceAccountName: checkout, containers: [{name: app, image: app}]}`, variant))
	s.pods = append(s.pods, s.startPod(variant), s.startPod(variant))
	s.awaitEndpoints("eu")
}

func (s *shop) startPod(variant string) *appPod {
	p := &appPod{Pod: s.schedule("shop", "dodona/variant="+variant)}
	s.setReady(p.Pod, corev1.ConditionFalse)
	listener, err := net.Listen("tcp", p.Status.PodIP+":8080")
	s.check(err)
	p.server.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { p.lastRequest.Store(s.requests.Load()) })
	go func() { _ = p.server.Serve(listener) }()
	s.Cleanup(func() { _ = p.server.Close() })
	s.setReady(p.Pod, corev1.ConditionTrue)
	return p
}

// replace deletes a pod, starts its successor, calls meanwhile and completes the deletion.
func (s *shop) replace(i int, meanwhile func()) {
	old := s.pods[i]
	s.api(http.MethodDelete, podPath(old.Pod), "", nil)
	s.pods[i] = s.startPod(old.Labels["dodona/variant"])
	meanwhile()
	s.awaitStatus("the old pod to drain", func(status *donav1.StatusReply) bool {
		return slices.ContainsFunc(status.Config.Endpoints, func(e *donav1.Endpoint) bool { return e.Id == string(old.UID) && e.LbWeight == 0 })
	})
	s.await("traffic to move to the new pod", func() (bool, any) { return s.pods[i].lastRequest.Load() > 0 && s.idle(old), nil })
	s.check(old.server.Close())
	s.api(http.MethodDelete, podPath(old.Pod)+"?gracePeriodSeconds=0", "", nil)
	s.awaitEndpoints("eu")
}

func (s *shop) idle(p *appPod) bool { return s.requests.Load()-p.lastRequest.Load() > 200 }

// awaitEndpoints waits until the service has exactly the running pods.
func (s *shop) awaitEndpoints(region string) {
	s.Helper()
	want := map[string]string{}
	for _, p := range s.pods {
		want[string(p.UID)] = fmt.Sprintln(p.Status.PodIP+":8080", p.Labels["dodona/variant"], region, "eu-a", 100)
	}
	s.awaitStatus(fmt.Sprint("the endpoints ", want), func(status *donav1.StatusReply) bool {
		got := map[string]string{}
		for _, e := range status.Config.Endpoints {
			got[e.Id] = fmt.Sprintln(e.Address, e.Variant, e.Region, e.Zone, e.LbWeight)
		}
		return maps.Equal(got, want)
	})
}

// sendTraffic fails the test if any request fails.
func (s *shop) sendTraffic() (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
			if _, err := s.request(http.MethodGet, proxyURL, ""); err != nil && !s.Failed() {
				s.Error(err)
			}
			s.requests.Add(1)
		}
	})
	return func() { cancel(); sender.Wait() }
}

func (s *shop) testCanary() {
	s.startController() // connects to host 0, the only one running
	s.create("namespaces/shop/services", s.guide("apiVersion"))
	s.deploy("v1")
	proxy := s.component("proxy")
	s.startContainer(proxy, proxy.Spec.InitContainers[0])
	s.startContainer(proxy, proxy.Spec.Containers[0], "--listen="+strings.TrimPrefix(proxyURL, "http://"))
	s.awaitOK(proxyURL)
	s.startHost(1)
	defer s.sendTraffic()()
	s.testReadiness(s.pods[1])
	s.operate("policy set checkout --hold-new-variants")
	s.deploy("v2")
	s.operate("rollout start checkout --canary v2 --stable v1 --gate threshold --steps 50:approve,100 --step 1s")

	s.hosts[0].Kill()
	s.replace(2, func() {})
	s.startHost(0)
	s.controller.Kill()
	s.replace(3, s.startController)
	terminate(s.controller)
	s.replace(0, s.startController)

	s.awaitStatus("the first step", func(status *donav1.StatusReply) bool { return status.Rollout.AwaitingApproval })
	s.await("the approval", func() (bool, any) {
		out, err := s.command("dona", "--identity=admin", "rollout", "approve", "checkout").CombinedOutput()
		return err == nil || !s.awaitStatus("a host", func(*donav1.StatusReply) bool { return true }).Rollout.AwaitingApproval, string(out)
	})
	status := s.awaitStatus("the promotion", func(status *donav1.StatusReply) bool {
		return status.Rollout.State == donav1.RolloutStatus_STATE_PROMOTED
	})
	if status.Rollout.CanaryCrashes > 0 {
		s.Errorf("a replacement counted as a crash: %v", status.Rollout)
	}
	s.await("traffic to leave v1", func() (bool, any) { return s.idle(s.pods[0]) && s.idle(s.pods[1]), nil })
	s.Logf("sent %d requests", s.requests.Load())
}

func (s *shop) testReadiness(p *appPod) {
	s.setReady(p.Pod, corev1.ConditionFalse)
	s.await("traffic to leave the unready pod", func() (bool, any) { return s.idle(p), nil })
	s.setReady(p.Pod, corev1.ConditionTrue)
	s.await("traffic to return to the pod", func() (bool, any) { return !s.idle(p), nil })
}

func (s *shop) testSkippedObjects() {
	s.create("namespaces/other/services", strings.Replace(s.guide("apiVersion"), "shop", "other", 1))
	s.create("namespaces/other/pods", "metadata: {name: app, labels: {app: checkout, dodona/variant: v2}}\nspec: {serviceAccountName: checkout, containers: [{name: app, image: app}]}")
	s.setReady(s.schedule("other", "app=checkout"), corev1.ConditionTrue)
	s.patch("namespaces/shop/services/checkout", `{"spec": {"ports": [{"name": "metrics", "port": 9090}, {"name": "http", "port": 8080}]}}`)
	s.awaitAlarms("other/checkout: skipped", "several TCP ports")
	s.awaitEndpoints("eu")
	s.patch("namespaces/other/services/checkout", `{"metadata": {"labels": null}}`)
	s.patch("namespaces/shop/services/checkout", `{"metadata": {"labels": {"dodona/port": "http"}}}`)
	s.awaitAlarms()
}

// testUpgrade also checks that the restricted Pod Security level admits the other pods.
func (s *shop) testUpgrade() {
	keys := func() string {
		return fmt.Sprint(s.secret("dodona", "dodona-ca"), s.secret("dodona", "dodona-attestation"), s.configMap("shop", "dodona-bundle"))
	}
	before := keys()
	s.awaitOutput("helm upgrade dodona ./chart --kubeconfig kubeconfig -n dodona --reuse-values --set trustDomain=other.example", "cannot change")
	s.helm("upgrade", "--reuse-values --set gateway.enabled=true,gateway.config.anybody=true,checker.enabled=true")
	s.component("gateway")
	s.component("checker")
	if keys() != before {
		s.Error("the upgrade changed the keys")
	}
}

func (s *shop) testAPIServerOutage() {
	token := s.token(s.pods[0].Pod, "dodona")
	s.manager.Kill() // no longer needed
	s.apiServer.Kill()
	s.expectEnrollment(token, "--out late", "cannot verify tokens")
	s.awaitAlarms("cannot read from the Kubernetes API server")
	s.awaitEndpoints("eu")
	s.startAPIServer()
	s.patch("nodes/node", `{"metadata": {"labels": {"topology.kubernetes.io/region": "us"}}}`)
	s.awaitEndpoints("us")
	s.awaitAlarms()
}
