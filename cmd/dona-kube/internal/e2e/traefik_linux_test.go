package e2e

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

const (
	gatewayAPI = "sigs.k8s.io/gateway-api@v1.5.1" // for its CRDs
	traefikURL = "http://127.0.0.1:8000"

	// appRoutes takes the namespace.
	appRoutes = `apiVersion: v1
kind: Service
metadata: {name: web, labels: {dodona/service: %[1]s}}
spec: {selector: {app: web}, ports: [{name: http, port: 8080, targetPort: 8081}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules: [{host: %[1]s.ingress.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{name: gateway, namespace: default}]
  hostnames: [%[1]s.route.test]
  rules: [{backendRefs: [{name: web, port: 8080}]}]
---
`
)

// An edge is a cluster with the chart's default settings, two controllers, two proxies and Traefik.
type edge struct {
	app
	controllers, proxies [2]process
}

// startEdge binds a service to each namespace. The proxies join those of joined. values are
// additional ones for the chart.
func startEdge(t *testing.T, values string, joined []string, others ...string) *edge {
	for _, tool := range []string{"kubectl", "traefik", "victoria-metrics"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip("missing tool: " + tool)
		}
	}
	r := install(t, false)
	r.manager.Kill()
	r.managerFlags = `--controllers garbagecollector,horizontalpodautoscaling --kube-api-qps 500 --kube-api-burst 500
		--horizontal-pod-autoscaler-sync-period 1s --horizontal-pod-autoscaler-downscale-stabilization 1s`
	r.api(http.MethodDelete, "/apis/apps/v1/namespaces/dodona/deployments/dodona-proxy", "", nil) // nothing would complete its update
	r.startManager()
	r.startTraefik()
	r.write("edge.yaml", values)
	flags := "-f edge.yaml --set proxy.podLabels.edge=edge"
	for _, name := range joined {
		flags += ",services." + name + ".join=true"
	}
	r.bind(flags, slices.Concat(joined, others)...)
	e := &edge{app: app{release: r, kubelet: r.startFakeKubelet()}}
	for i := range 2 {
		e.controllers[i] = r.startContainer(r.controllerPod, r.controllerPod.Spec.Containers[0], fmt.Sprint("--listen=:", 7610+i))
		p := r.schedule("dodona", "edge")
		for j, arg := range p.Spec.Containers[0].Args { // all pods share one network namespace
			p.Spec.Containers[0].Args[j] = strings.Replace(arg, "0.0.0.0", p.Status.PodIP, 1)
		}
		r.startContainer(p, p.Spec.InitContainers[0])
		e.proxies[i] = r.startContainer(p, p.Spec.Containers[0])
		r.awaitOK("http://" + p.Status.PodIP + ":9100/readyz")
		r.setReady(p, corev1.ConditionTrue)
	}
	e.servePods()
	return e
}

func (c *cluster) startTraefik() {
	modules, err := exec.Command("go", "env", "GOMODCACHE").Output()
	c.check(err)
	const kubectl = "kubectl --kubeconfig kubeconfig "
	c.run(kubectl + "create -f " + filepath.Join(strings.TrimSpace(string(modules)), gatewayAPI, "config/crd/standard"))
	const group = "/apis/gateway.networking.k8s.io/v1/"
	for _, resource := range []string{"gatewayclasses", "gateways", "httproutes", "referencegrants"} {
		c.awaitOK(apiURL + group + resource)
	}
	c.create(group+"gatewayclasses", `{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: traefik},
		spec: {controllerName: traefik.io/gateway-controller}}`)
	c.create(group+"namespaces/default/gateways", `{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gateway},
		spec: {gatewayClassName: traefik, listeners: [{name: web, port: 8000, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]}}`)
	c.start("traefik", strings.Fields(`env -u KUBERNETES_SERVICE_HOST KUBECONFIG=kubeconfig traefik --global.checknewversion=false
		--entrypoints.web.address=127.0.0.1:8000 --providers.kubernetesingress --providers.kubernetesgateway`)...)
}

// servePods responds with a pod's image tag. A numeric tag is also the status, and the tag flaky
// fails every third request except for metrics and probes.
func (a app) servePods() {
	listener, err := net.Listen("tcp", ":8081")
	a.check(err)
	var flakyRequests atomic.Int64
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tag, _ := a.kubelet.tags.Load(r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String())
		switch status, err := strconv.Atoi(fmt.Sprint(tag)); {
		case r.URL.Path == "/metrics", r.URL.Path == "/healthz":
			tag = "app_up 1\n"
		case err == nil:
			w.WriteHeader(status)
		case changedPage(fmt.Sprint(tag), r.URL.Path) != 0:
			w.WriteHeader(changedPage(fmt.Sprint(tag), r.URL.Path))
		case tag == "hang":
			<-r.Context().Done()
		case tag == "flaky" && flakyRequests.Add(1)%3 == 0:
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = fmt.Fprint(w, tag)
	})}
	go func() { _ = server.Serve(listener) }()
	a.Cleanup(func() { _ = server.Close() })
}

// applyVersion would fail with a conflict if Dodona had changed a field of these objects.
func (a app) applyVersion(tag string) {
	a.Helper()
	a.write(a.name+".yaml", fmt.Sprintf(appRoutes, a.name)+strings.Replace(gatedDeployment, "app:v1", "app:"+tag, 1))
	a.run(a.kubectl("apply --server-side -f " + a.name + ".yaml"))
}

// serve deploys v1, and sends requests to hosts whose names are the namespace and each suffix.
func (a app) serve(perSecond float64, suffixes ...string) *traffic {
	a.Helper()
	a.applyVersion("v1")
	a.awaitComplete("v1")
	return a.sendThrough(perSecond, "v1", suffixes...)
}

// sendThrough starts the requests of serve once Traefik routes them to a version.
func (a app) sendThrough(perSecond float64, tag string, suffixes ...string) *traffic {
	a.Helper()
	var hosts []string
	for _, suffix := range suffixes {
		hosts = append(hosts, a.name+suffix)
		a.awaitRoute(tag, suffix)
	}
	return a.send(perSecond, traefikURL, hosts...)
}

func (a app) awaitRoute(tag, suffix string) {
	a.Helper()
	a.await("the route", func() (bool, any) {
		for range 12 { // reaches every backend
			if got := fetch(traefikURL, a.name+suffix); got != "200:"+tag {
				return false, got
			}
		}
		return true, nil
	})
}

const viaIngress, viaRoute = ".ingress.test", ".route.test"

func expectRollback(tag, reason, responses string, via ...string) func(app) {
	return func(a app) {
		requests := a.serve(30, via...)
		a.applyVersion(tag)
		a.awaitFailure(reason)
		a.awaitJoined(a.name, 0)
		a.awaitPods("v1 4/4")
		a.expectResponses(requests, responses)
		a.run(a.kubectl("diff --server-side -f " + a.name + ".yaml"))
	}
}

var joinedRows = map[string]func(app){
	"good": func(a app) {
		requests := a.serve(90, viaIngress, viaRoute)
		a.awaitJoined(a.name, 0)
		a.applyVersion("v2")
		a.awaitJoined(a.name, 2)
		a.awaitEvent("step 2 of 2 is running")
		a.awaitEvent("was promoted: all steps completed and passed their checks: no worse than")
		a.awaitComplete("v2")
		a.awaitJoined(a.name, 0)
		a.expectResponses(requests, "200:v1 200:v2")
		a.run(a.kubectl("diff --server-side -f good.yaml"))
	},
	"rehearsed": func(a app) {
		requests := a.serve(5, viaIngress)
		a.annotate("dodona/rollout=rehearse: true")
		a.applyVersion("404")
		a.awaitFailure("built-in rehearsal: GET / on")
		a.awaitPods("v1 4/4")
		a.expectResponses(requests, "200:v1")
		a.annotate("dodona/rollout=explore: links")
		a.awaitWarning("RetryRequired", "stays rolled back")
	},
	"back":     testRollbackAfterRestart,
	"port":     expectReleaseWithService("do not serve the targetPort 3000", "targetPort: 8081", "targetPort: 3000"),
	"selector": expectReleaseWithService("does not select the stable pods", "selector: {app: web}", "selector: {app: web, tier: new}", "app: web, simulated", "app: web, tier: new, simulated"),
	"pool":     testGoodReleaseWithPools,
	"pool-bad": testBadReleaseWithPools,
	"sticky": func(a app) {
		a.applyVersion("v1")
		a.awaitComplete("v1")
		a.run(a.kubectl("annotate service web traefik.ingress.kubernetes.io/service.sticky.cookie=true"))
		a.applyVersion("v2")
		a.awaitEvent("does not stay on one pod")
	},
	"errors": expectRollback("500", "failed (500)", "200:v1 500:500", viaIngress),
	"hangs":  expectRollback("hang", "Dodona rolled back", "200:v1 timeout", viaIngress, viaRoute),
	"missing": func(a app) {
		expectRollback("404", "returned 404", "200:v1 404:404", viaRoute)(a)
		a.runSuggestion("dodona/accept")
		a.awaitPods("404 0/1, v1 4/4")
		a.awaitJoined(a.name, 2)
	},
}

func testFixedRoute(a app) {
	recipe := a.guide("apiVersion: gateway.networking.k8s.io")
	a.write("recipe.yaml", strings.NewReplacer("shop", a.name, "name: checkout, port", "name: web, port").Replace(recipe))
	a.run("kubectl --kubeconfig kubeconfig apply -f recipe.yaml")
	expectRollback("500", "failed (500)", "200:v1 500:500", ".example.com")(a)
}

// Every pod uses 60 MiB. The autoscaler counts the unready ones too, until they are removed.
func testMemoryAutoscaler(a app) {
	a.deploy()
	a.create("/apis/autoscaling/v2/namespaces/hpa/horizontalpodautoscalers", `{metadata: {name: web}, spec: {minReplicas: 4, maxReplicas: 8,
		scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web},
		metrics: [{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 70Mi}}}]}}`)
	a.setImage("v2")
	a.awaitEvent("is running")
	a.awaitPods("v1 8/8, v2 0/2")
	a.rollBack()
	a.awaitPods("v1 [4-6]/[4-6]")
}

func TestBehindTraefik(t *testing.T) {
	others := map[string]func(app){
		"fixed": testFixedRoute, "annotated": testAnnotations, "unused": testNoRequests, "replicas": testHandOverReplicas, "hpa": testMemoryAutoscaler,
		"accept": testAcceptList,
	}
	e := startEdge(t, "proxy: {args: [--service=fixed]}", slices.Collect(maps.Keys(joinedRows)), slices.Collect(maps.Keys(others))...)
	e.serveMetrics()
	e.startScraper("pool, pool-bad")
	maps.Copy(others, joinedRows)
	e.stage(t, "release", others)

	a := e.in(t, "errors")
	requests := a.send(30, traefikURL, a.name+viaIngress, a.name+viaRoute)
	a.annotate("dodona/rollout=step: 1h")
	a.applyVersion("v2")
	a.awaitShare(1500)
	a.awaitOutput("dona --identity admin rollout status errors", "about 5 % of all requests")
	a.await("a response from the canary", func() (bool, any) {
		requests.mu.Lock()
		defer requests.mu.Unlock()
		return requests.counts["200:v2"] > 0, nil
	})
	terminate(e.proxies[0]) // its pod stays ready
	a.awaitJoined(a.name, 1)
	e.hosts[0].Kill()
	a.awaitJoined(a.name, 0)
	e.startHost(0)
	a.awaitJoined(a.name, 1)
	a.expectResponses(requests, "200:v1 200:v2")

	for _, controller := range e.controllers {
		controller.Kill()
	}
	e.run("helm uninstall dodona --kubeconfig kubeconfig -n dodona --no-hooks")
	a.awaitJoined(a.name, 0)
}
