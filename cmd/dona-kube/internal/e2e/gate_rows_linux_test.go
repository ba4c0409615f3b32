package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	gateLine = "readinessGates: [{conditionType: dodona/promoted}]"
	strategy = "{rollingUpdate: {maxUnavailable: 0}}"

	// secondDeployment takes the labels of its pods, which never run.
	secondDeployment = `metadata: {name: worker}
spec:
  selector: {matchLabels: {role: worker}}
  template: {metadata: {labels: {role: worker, %s}}, spec: {containers: [{name: worker, image: worker}]}}`
)

// rows has a test for each namespace. Deployments have four replicas and a surge of 25%.
var rows = map[string]func(app){
	"update":   testUpdateAndUndo,
	"rollback": testRollback,
	"helm":     testHelmWait,
	"third":    testThirdVersion,
	"eviction": testEviction,
	"silent":   testSilentNode,
	"hpa":      testAutoscaler,
	"history":  testHistoryLimit,
	"metrics": func(a app) {
		a.deploy()
		a.create("namespaces/metrics/services", "{metadata: {name: metrics, labels: {dodona/service: metrics}}, spec: {selector: {app: web}, ports: [{port: 9090}]}}")
		a.setImage("v2")
		a.awaitEvent("keep the label on one of them")
		a.patch("namespaces/metrics/services/metrics", `{"metadata": {"labels": null}}`)
		a.awaitCanary("v2")
	},
	"deadline": func(a app) {
		a.startCanary("replicas: 4", "replicas: 1\n  progressDeadlineSeconds: 9")
		defer a.keepReady(1)()
		begin := a.progress().LastUpdateTime
		a.await("a canary that outlasts the deadline", func() (bool, any) {
			c := a.progress()
			return c.Status == corev1.ConditionTrue && c.LastUpdateTime.Sub(begin.Time) > 9*time.Second, c
		})
		a.awaitPods("v1 1/1, v2 0/1")
		a.approve()
		a.awaitComplete("v2")
	},
	"scaling": func(a app) {
		a.startCanary("replicas: 4", "replicas: 1")
		for _, n := range []int{2, 4, 10, 3} {
			a.scale(n)
			a.awaitPods(fmt.Sprintf(`v1 %[1]d/%[1]d, v2 0/\d+`, n))
		}
		a.awaitCanary("v2")
	},
	"surge": func(a app) {
		a.startCanary(strategy, "{rollingUpdate: {maxUnavailable: 0, maxSurge: 100%}}", "replicas: 4", "replicas: 2")
		a.awaitPods("v1 2/2, v2 0/2")
		a.scale(4)
		a.awaitPods("v1 4/4, v2 0/4")
		a.awaitShare(5000)
	},
	"opt-out": func(a app) { // the guide's step before turning canaries off
		a.deploy()
		a.edit(`{"template": {"metadata": {"labels": {"dodona/variant": "` + a.pod("v1").Labels["pod-template-hash"] + `"}}, "spec": {"readinessGates": null}}}`)
		a.awaitComplete("v1")
	},
	"rejected": func(a app) {
		a.startCanary()
		a.rollBack()
		a.awaitFailure("requested by the test")
		a.scale(0)
		a.awaitPods("")
		a.run(a.kubectl("rollout restart deployment/web"))
		a.awaitEvents("RolledBack Skipped Started Started")
		a.scale(4)
		a.awaitPods("v1 4/4, v2 0/1")
		a.awaitCanary("v2")
		a.rollBack()
		a.awaitAlarm("--to-revision=1")
		a.run(a.kubectl("rollout undo deployment/web --to-revision=1"))
		a.awaitComplete("v1")
	},
	"crash": func(a app) {
		a.deploy()
		defer a.keepReady(4)()
		a.setImage("crash")
		a.awaitFailure("no eligible endpoint")
		a.setImage("v3") // the fix
		a.awaitCanary("v3")
		a.awaitAlarm("")
		a.approve()
		a.awaitComplete("v3")
	},
	"restart": func(a app) {
		a.expose()
		a.create(a.deployments(), strings.NewReplacer(gateLine, "", `simulated: "yes"`, `simulated: "yes", dodona/variant: v1`).Replace(gatedDeployment))
		a.awaitComplete("v1")
		defer a.keepReady(4)()
		a.edit(`{"template": {"metadata": {"labels": {"dodona/variant": null}}, "spec": {"readinessGates": [{"conditionType": "dodona/promoted"}]}}}`)
		a.awaitComplete("v1")
		a.run(a.kubectl("rollout restart deployment/web"))
		a.awaitComplete("v1")
		a.awaitEvents("Skipped Skipped")
	},
	"zero": func(a app) {
		a.deploy()
		a.scale(0)
		a.awaitPods("")
		a.setImage("v2")
		a.awaitEvents("Skipped Skipped")
		a.scale(2)
		a.awaitComplete("v2")
	},
	"recreate": func(a app) {
		a.deploy(strategy, "{type: Recreate}")
		a.expectPlainUpdate("strategy.type is Recreate")
	},
	"unavailable": func(a app) {
		a.deploy(strategy, "{}")
		a.expectPlainUpdate("maxUnavailable is 25%")
		a.edit(`{"strategy": {"rollingUpdate": {"maxUnavailable": 0}}}`)
		a.awaitAlarm("")
	},
	"leak": func(a app) {
		a.create("namespaces/leak/services", "{metadata: {name: peers}, spec: {selector: {app: web}, clusterIP: None, publishNotReadyAddresses: true}}")
		a.startCanary()
		a.awaitAlarm("Service peers has publishNotReadyAddresses")
		a.awaitEvents("Exposed Skipped Started")
	},
	"small": func(a app) { // the default maxUnavailable rounds down to 0
		a.startCanary(strategy, "{}", "replicas: 4", "replicas: 2")
		a.rollBack()
		a.awaitFailure("requested by the test")
		a.scale(8)
		a.awaitPods(`v1 6/6, v2 0/\d`)
		a.awaitEvent("only 6 of 8 pods serve")
		a.awaitEvents("RolledBack Skipped StableAtRisk Started")
	},
	"no-history": func(a app) {
		a.startCanary("replicas: 4", "replicas: 4\n  revisionHistoryLimit: 0")
		a.rollBack()
		a.awaitFailure("requested by the test")
		a.scale(0)
		a.awaitAlarm("revisionHistoryLimit")
		a.scale(2)
		a.awaitComplete("v2")
		a.awaitAlarm("revisionHistoryLimit")
	},
	"ports": func(a app) {
		a.deploy()
		a.patch("namespaces/ports/services/web", `{"spec": {"ports": [{"name": "http", "port": 8080}, {"name": "admin", "port": 9090}]}}`)
		a.awaitEvent("name one in the label dodona/port")
		a.setImage("v2")
		a.patch("namespaces/ports/services/web", `{"metadata": {"labels": {"dodona/port": "http"}}}`)
		a.awaitCanary("v2")
	},
	"protected": func(a app) {
		a.startCanary()
		a.annotate("dodona/approve=app:v2", "dodona/skip-canary=app:v2")
		a.awaitEvent("dodona/approve: it would override an approval")
		a.awaitEvent("dodona/skip-canary: it would override an approval")
		a.awaitCanary("v2")
	},
	"worker": func(a app) { // discovery skips its pods
		a.create(a.deployments(), fmt.Sprintf(secondDeployment, "app: web"))
		a.startCanary()
	},
	"ambiguous": func(a app) {
		a.deploy()
		a.create(a.deployments(), fmt.Sprintf(secondDeployment, "app: web, dodona/variant: other"))
		a.awaitAlarm("several Deployments")
		a.setImage("v2")
		a.awaitService("a promotion without a canary", func(s *donav1.StatusReply) bool { return strings.Contains(s.Rollout.GetReason(), "without a canary") })
		a.awaitComplete("v2")
	},
	"manual": func(a app) {
		a.operate("policy set manual --hold-new-variants=false")
		a.deploy()
		a.expectPlainUpdate("no automatic rollouts")
	},
	"unconfigured": func(a app) {
		a.deploy()
		a.setImage("v2")
		a.awaitService("an automatic rollout", func(s *donav1.StatusReply) bool { return s.Rollout.GetAutomatic() && s.Rollout.StepPercent > 0 })
		a.awaitPods("v1 4/4, v2 0/1")
	},
	"two": func(a app) {
		a.expose()
		for _, tag := range []string{"v1", "v2"} {
			a.create(a.deployments(), strings.NewReplacer(gateLine, "", "name: web", "name: web-"+tag, "app: web", "app: web, dodona/variant: "+tag, "app:v1", "app:"+tag).Replace(gatedDeployment))
			a.awaitService("the pods of "+tag, func(s *donav1.StatusReply) bool {
				return slices.ContainsFunc(s.Config.Endpoints, func(e *donav1.Endpoint) bool { return e.Variant == tag })
			})
		}
		a.awaitShare(10_000) // not limited
		a.awaitPods("v1 4/4, v2 4/4")
		a.awaitEvents("")
	},
}

func (a app) expectPlainUpdate(setting string) {
	a.Helper()
	a.awaitAlarm(setting)
	a.setImage("v2")
	a.awaitComplete("v2")
	a.awaitOutput(a.kubectl("describe deployment web"), "(app:v2) rolls out without a canary")
}

func testUpdateAndUndo(a app) {
	status := a.startCanary()
	defer a.keepReady(4)()
	a.awaitPods("v1 4/4, v2 0/1")
	canary := a.pod("v2")
	if got := status.Rollout.CanaryVariant; got != canary.Labels["pod-template-hash"] || shareOf(status, got) != 2000 {
		a.Errorf("want the hash %s at 20%%, got %v", canary.Labels["pod-template-hash"], status)
	}
	a.awaitOutput("dona --identity admin status update", "20 %  app:v2")
	var list discoveryv1.EndpointSliceList
	a.api(http.MethodGet, "/apis/discovery.k8s.io/v1/namespaces/update/endpointslices", "", &list)
	for _, e := range list.Items[0].Endpoints {
		if held := e.TargetRef.UID == canary.UID; held == (*e.Conditions.Ready || *e.Conditions.Serving) {
			a.Errorf("the Service must route to exactly the stable pods: %v", e)
		}
	}
	a.approve()
	a.awaitComplete("v2")
	a.awaitEvents("Promoted Skipped Started")

	a.run(a.kubectl("rollout undo deployment/web"))
	a.awaitComplete("v1")
	a.await("v2 to be forgotten", func() (bool, any) {
		records := a.configMap(a.name, "dodona-stable")
		return len(records) == 1, records
	})
	a.setImage("v2") // it was undone, so it needs another canary
	a.awaitCanary("v2")
	a.setImage("v1")
	a.awaitComplete("v1")
	a.awaitService("the abort", func(s *donav1.StatusReply) bool { return s.Rollout.State == donav1.RolloutStatus_STATE_ABORTED })
	a.setImage("v2")
	a.awaitCanary("v2")
	a.approve()
	a.awaitComplete("v2")
}

// background runs a command, and returns a function that waits for it.
func (a app) background(line string) func() (string, error) {
	var out []byte
	var err error
	var done atomic.Bool
	go func() {
		out, err = a.command(strings.Fields(line)...).CombinedOutput()
		done.Store(true)
	}()
	return func() (string, error) {
		a.Helper()
		a.await(line+" to exit", func() (bool, any) { return done.Load(), nil })
		return string(out), err
	}
}

// The progress deadline and Helm's timeout are longer than the test waits.
func testRollback(a app) {
	a.startCanary()
	available := a.keepReady(4)
	wait := a.background(a.kubectl("rollout status deployment/web"))
	a.rollBack()
	if out, err := wait(); err == nil || !strings.Contains(out, "exceeded its progress deadline") {
		a.Errorf("kubectl rollout status: %v\n%s", err, out)
	}
	a.awaitEvents("RolledBack Skipped Started")
	a.awaitOutput(a.kubectl("describe deployment web"), "(app:v2): requested by the test")
	a.awaitAlarm("was rolled back")
	a.awaitPods("v1 4/4, v2 0/1")
	a.awaitShare(0)
	available()

	a.scale(0) // neither this nor the churn releases v2 or clears the failure
	a.awaitPods("")
	a.scale(2)
	a.awaitPods("v1 2/2, v2 0/1")
	a.awaitFailure("requested by the test")
	a.run(a.kubectl("rollout undo deployment/web"))
	a.awaitComplete("v1")
	a.run(a.kubectl("rollout status deployment/web"))
	a.awaitAlarm("")
	a.setImage("v2") // still quarantined
	a.awaitFailure("requested by the test")
}

func testHelmWait(a app) {
	a.expose()
	a.write("web/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}")
	a.write("web/templates/web.yaml", strings.Replace(gatedDeployment, "app:v1", "app:{{ .Values.tag }}", 1))
	const upgrade = "helm upgrade --install web ./web --kubeconfig kubeconfig -n helm --wait --timeout 10m --set tag="
	for _, tag := range []string{"v1", "v2", "v3"} {
		wait := a.background(upgrade + tag)
		switch tag {
		case "v2":
			a.awaitCanary(tag)
			a.approve()
		case "v3":
			a.awaitCanary(tag)
			a.rollBack()
		}
		if out, err := wait(); (err != nil) != (tag == "v3") || err != nil && !strings.Contains(out, "Progress deadline exceeded") {
			a.Fatalf("helm upgrade to %s: %v\n%s", tag, err, out)
		}
	}
	a.awaitPods("v2 4/4, v3 0/1")

	wait := a.background(upgrade + "v4 --rollback-on-failure")
	a.awaitCanary("v4")
	a.rollBack()
	if out, err := wait(); err == nil || !strings.Contains(out, "has been rolled back") {
		a.Errorf("helm upgrade --rollback-on-failure: %v\n%s", err, out)
	}
	a.awaitComplete("v2")
	a.awaitAlarm("")
}

func testThirdVersion(a app) {
	a.startCanary()
	a.freeze(true) // Kubernetes replaces the unready stable pod instead of v2
	a.check(a.evict(a.pod("v1")))
	a.awaitPods("v1 3/4, v2 0/1")
	a.setImage("v3")
	a.await("a pod of v3", func() (bool, any) {
		return slices.ContainsFunc(a.pods(), func(p *corev1.Pod) bool { return tagOf(p) == "v3" }), nil
	})
	a.freeze(false)
	a.awaitPods("v1 4/4, v3 0/1")
	a.awaitCanary("v3")
	if superseded := a.audit(a.name, "rollout.supersede"); len(superseded) != 1 {
		a.Errorf("want one superseded rollout, got %v", superseded)
	}

	defer a.keepReady(4)()
	a.freeze(true) // a fourth version interrupts the update to v3
	a.approve()
	a.awaitPods("v1 3/3, v3 1/2")
	a.setImage("v4")
	a.awaitPods("v1 3/3, v3 1/1, v4 0/1")
	a.freeze(false)
	a.awaitCanary("v4")
	a.awaitShare(2000)
	a.approve()
	a.awaitComplete("v4")
}

func (a app) limitDisruptions() {
	path := "/apis/policy/v1/namespaces/" + a.name + "/poddisruptionbudgets"
	a.create(path, "{metadata: {name: web}, spec: {minAvailable: 3, selector: {matchLabels: {app: web}}}}")
	a.await("the budget", func() (bool, any) {
		var budget policyv1.PodDisruptionBudget
		a.api(http.MethodGet, path+"/web", "", &budget)
		return budget.Status.DisruptionsAllowed == 1, budget.Status
	})
}

func (a app) expectProtected(tag string) {
	a.Helper()
	for _, p := range a.pods() {
		if tagOf(p) == tag && podIs(p, corev1.PodReady) {
			if err := a.evict(p); err == nil || !strings.Contains(err.Error(), "disruption budget") {
				a.Errorf("evicting a second stable pod: %v", err)
			}
			return
		}
	}
	a.Errorf("no pod of %s is ready", tag)
}

func testEviction(a app) {
	a.startCanary()
	a.limitDisruptions()
	a.freeze(true)
	a.check(a.evict(a.pod("v1")))
	a.awaitPods("v1 3/4, v2 0/1")
	a.expectProtected("v1")
	a.freeze(false)
	a.awaitPods("v1 4/4, v2 0/1")
	for range 2 { // more than the crashes that a rollout tolerates
		a.check(a.evict(a.pod("v2")))
		a.awaitPods("v1 4/4, v2 0/1")
		id := string(a.pod("v2").UID)
		a.awaitService("the replacement", func(s *donav1.StatusReply) bool {
			return slices.ContainsFunc(s.Config.Endpoints, func(e *donav1.Endpoint) bool { return e.Id == id })
		})
	}
	if rollout := a.awaitCanary("v2").Rollout; rollout.CanaryCrashes > 0 {
		a.Errorf("an eviction counted as a crash: %v", rollout)
	}
}

func testSilentNode(a app) {
	a.create("nodes", "metadata: {name: silent}")
	a.setNode("silent", corev1.ConditionTrue)
	a.deploy()
	a.edit(`{"template": {"spec": {"nodeName": "silent", "containers": [{"name": "app", "image": "app:v2"}]}}}`)
	a.awaitCanary("v2")
	a.setNode("silent", corev1.ConditionUnknown)
	a.awaitService("the canary pod to be withdrawn", func(s *donav1.StatusReply) bool {
		return !slices.ContainsFunc(s.Config.Endpoints, func(e *donav1.Endpoint) bool { return e.Variant == s.Rollout.CanaryVariant && e.LbWeight > 0 })
	})
	a.setNode("silent", corev1.ConditionTrue)
	if rollout := a.awaitShare(2000).Rollout; rollout.CanaryCrashes > 0 {
		a.Errorf("a silent node counted as a crash: %v", rollout)
	}
}

// load is the CPU that all pods in the namespace hpa use together, in millicores.
var load atomic.Int64

// serveMetrics provides the resource metrics API. It divides load by the host's weights.
func (a app) serveMetrics() {
	const group = "metrics.k8s.io/v1beta1"
	type object = map[string]any
	a.name = "hpa"
	mux := http.NewServeMux()
	mux.HandleFunc("/apis/"+group, func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, object{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group,
			"resources": []object{{"name": "pods", "namespaced": true, "kind": "PodMetrics", "verbs": []string{"list"}}}})
	})
	mux.HandleFunc("/apis/"+group+"/namespaces/hpa/pods", func(w http.ResponseWriter, _ *http.Request) {
		status, _ := a.status() // without one, there are no metrics
		variants, count := map[string]string{}, map[string]int64{}
		for _, e := range status.GetConfig().GetEndpoints() {
			variants[e.Id] = e.Variant
			count[e.Variant]++
		}
		var items []object
		for _, p := range a.pods() {
			usage := object{"memory": "60Mi"}
			if variant := variants[string(p.UID)]; variant != "" {
				usage["cpu"] = fmt.Sprint(load.Load()*int64(shareOf(status, variant))/10_000/count[variant], "m")
			}
			items = append(items, object{"metadata": object{"name": p.Name}, "timestamp": time.Now(), "window": "0s",
				"containers": []object{{"name": "app", "usage": usage}}})
		}
		writeJSON(w, object{"kind": "PodMetricsList", "apiVersion": group, "items": items})
	})
	server := httptest.NewTLSServer(mux)
	a.Cleanup(server.Close)
	a.create("namespaces/hpa/services", "{metadata: {name: metrics}, spec: {type: ExternalName, externalName: localhost}}")
	a.create("/apis/apiregistration.k8s.io/v1/apiservices", fmt.Sprintf(`{metadata: {name: v1beta1.metrics.k8s.io}, spec: {group: metrics.k8s.io, version: v1beta1,
		groupPriorityMinimum: 100, versionPriority: 100, insecureSkipTLSVerify: true, service: {namespace: hpa, name: metrics, port: %d}}}`, server.Listener.Addr().(*net.TCPAddr).Port))
	a.awaitOK(apiURL + "/apis/" + group)
}

// Without the limit on its weight, the canary at its last step would leave the stable pods
// idle, and the autoscaler would shrink them to one.
func testAutoscaler(a app) {
	const path = "/apis/autoscaling/v1/namespaces/hpa/horizontalpodautoscalers"
	a.startCanary()
	defer a.keepReady(4)()
	load.Store(200)
	a.create(path, `{metadata: {name: web}, spec: {minReplicas: 1, maxReplicas: 8, targetCPUUtilizationPercentage: 50,
		scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}`)
	a.await("the autoscaler to keep four replicas at 40%", func() (bool, any) {
		var hpa autoscalingv1.HorizontalPodAutoscaler
		a.api(http.MethodGet, path+"/web", "", &hpa)
		cpu := hpa.Status.CurrentCPUUtilizationPercentage
		return cpu != nil && *cpu == 40 && hpa.Status.DesiredReplicas == 4, hpa
	})
	load.Store(1000)
	a.awaitPods("v1 8/8, v2 0/2")
	a.awaitShare(2000)
	a.api(http.MethodDelete, path+"/web", "", nil)
}
