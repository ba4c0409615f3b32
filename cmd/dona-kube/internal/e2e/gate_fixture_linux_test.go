package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// enableCanaries binds a service of the same name to each namespace. It leaves out the
// admission policy, so that every stable pod depends on the controller.
func (r *release) enableCanaries(namespaces ...string) {
	r.bind("--set controller.canary.admissionPolicy=false", namespaces...)
}

func (r *release) bind(helmFlags string, namespaces ...string) {
	values := "services:\n"
	for _, name := range namespaces {
		r.create("namespaces", "metadata: {name: "+name+"}")
		r.create("namespaces/"+name+"/serviceaccounts", "metadata: {name: default}")
		values += fmt.Sprintf("  %[1]s: {namespace: %[1]s}\n", name)
	}
	r.write("canary.yaml", values)
	r.helm("upgrade", "-f values.yaml -f canary.yaml "+helmFlags)
	for !slices.Contains(r.controllerPod.Spec.Containers[0].Args, "--canary") {
		r.controllerPod = r.component("controller")
	}
	r.setNode("node", corev1.ConditionTrue)
}

func (c *cluster) setNode(name string, ready corev1.ConditionStatus) {
	c.patch("nodes/"+name+"/status", fmt.Sprintf(`{"status": {"conditions": [{"type": "Ready", "status": %q}]}}`, ready))
}

// fakeKubelet starts and stops the pods that have the label simulated. The image app:crash
// keeps restarting. With simulated: timed, pods take time to start and stop.
type fakeKubelet struct {
	client *rest.RESTClient
	pods   cache.Store
	tags   sync.Map // of the image, by pod IP

	mu     sync.Mutex
	lastIP netip.Addr
	ips    map[types.UID]netip.Addr
	ready  map[string]map[types.UID]bool // by namespace
	fewest map[string]int                // ready pods since the last reset
	frozen map[string]bool               // namespaces whose new pods do not start
}

func (c *cluster) startFakeKubelet() *fakeKubelet {
	config := &rest.Config{Host: apiURL, BearerToken: "admin", QPS: -1, TLSClientConfig: rest.TLSClientConfig{CAData: []byte(c.ca)}}
	client, err := discovery.NewClient(config, corev1.SchemeGroupVersion, corev1.AddToScheme)
	c.check(err)
	k := &fakeKubelet{
		client: client, lastIP: netip.MustParseAddr("198.18.64.0"), ips: map[types.UID]netip.Addr{},
		ready: map[string]map[types.UID]bool{}, fewest: map[string]int{}, frozen: map[string]bool{},
	}
	ctx := c.Context()
	var written sync.Map // the resource versions that were acted on
	update := func(object any) {
		p := object.(*corev1.Pod)
		status := k.observe(p)
		if status == "" && p.DeletionTimestamp == nil {
			return
		}
		if time.Now().Before(nextChange(p)) {
			return // until a resync
		}
		if _, done := written.LoadOrStore(p.ResourceVersion, true); done {
			return
		}
		req := client.Delete().Param("gracePeriodSeconds", "0")
		if p.DeletionTimestamp == nil {
			req = client.Patch(types.StrategicMergePatchType).SubResource("status").Body([]byte(status))
		}
		go func() {
			if req.Namespace(p.Namespace).Resource("pods").Name(p.Name).Do(ctx).Error() != nil {
				written.Delete(p.ResourceVersion) // the resync tries again
			}
		}()
	}
	var informer cache.Controller
	k.pods, informer = cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewFilteredListWatchFromClient(client, "pods", metav1.NamespaceAll, func(o *metav1.ListOptions) { o.LabelSelector = "simulated" }),
		ObjectType:    new(corev1.Pod), ResyncPeriod: time.Second,
		Handler: cache.ResourceEventHandlerFuncs{AddFunc: update, UpdateFunc: func(_, next any) { update(next) }},
	})
	go informer.RunWithContext(ctx)
	return k
}

// nextChange returns when a timed pod passes its second readiness probe, or ends its preStop sleep.
func nextChange(p *corev1.Pod) time.Time {
	container := p.Spec.Containers[0]
	switch {
	case p.Labels["simulated"] != "timed":
		return time.Time{}
	case p.DeletionTimestamp == nil:
		return p.CreationTimestamp.Add(time.Duration(container.ReadinessProbe.PeriodSeconds) * time.Second)
	}
	return p.DeletionTimestamp.Add(time.Duration(container.Lifecycle.PreStop.Sleep.Seconds-*p.DeletionGracePeriodSeconds) * time.Second)
}

func podIs(p *corev1.Pod, condition corev1.PodConditionType) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == condition && c.Status == corev1.ConditionTrue })
}

// observe counts a pod, and returns the patch of its status if it needs one.
func (k *fakeKubelet) observe(p *corev1.Pod) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ready[p.Namespace] == nil {
		k.ready[p.Namespace] = map[types.UID]bool{}
	}
	if delete(k.ready[p.Namespace], p.UID); p.DeletionTimestamp == nil && podIs(p, corev1.PodReady) {
		k.ready[p.Namespace][p.UID] = true
	}
	k.fewest[p.Namespace] = min(k.fewest[p.Namespace], len(k.ready[p.Namespace]))

	running, restarts := true, 0
	if p.Spec.Containers[0].Image == "app:crash" {
		running, restarts = false, 2
	}
	ready := running && !slices.ContainsFunc(p.Spec.ReadinessGates, func(g corev1.PodReadinessGate) bool { return !podIs(p, g.ConditionType) })
	if p.Status.PodIP == "" && k.frozen[p.Namespace] || p.Status.PodIP != "" && ready == podIs(p, corev1.PodReady) {
		return ""
	}
	if !k.ips[p.UID].IsValid() {
		k.lastIP = k.lastIP.Next()
		k.ips[p.UID] = k.lastIP
		k.tags.Store(k.lastIP.String(), tagOf(p))
	}
	status := map[bool]string{true: "True", false: "False"}
	return fmt.Sprintf(`{"metadata": {"resourceVersion": %[7]q}, "status": {"phase": "Running", "podIP": %[1]q, "startTime": %[2]q,
		"conditions": [{"type": "ContainersReady", "status": %[3]q}, {"type": "Ready", "status": %[4]q, "lastTransitionTime": %[2]q}],
		"containerStatuses": [{"name": "app", "ready": %[5]t, "restartCount": %[6]d}]}}`,
		k.ips[p.UID], p.CreationTimestamp.UTC().Format(time.RFC3339), status[running], status[ready], running, restarts, p.ResourceVersion)
}

// An app is the Deployment web in a namespace, and the service that has the namespace's name.
type app struct {
	*release
	kubelet *fakeKubelet
	name    string
}

// in returns a copy whose failures belong to t.
func (a app) in(t testing.TB, name string) app {
	r, c, s := *a.release, *a.cluster, *a.sandbox
	s.TB, s.System, c.sandbox, r.cluster = t, s.For(t), &s, &c
	return app{&r, a.kubelet, name}
}

const gatedDeployment = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 4
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, simulated: "yes"}}
    spec:
      nodeName: node
      readinessGates: [{conditionType: dodona/promoted}]
      containers: [{name: app, image: "app:v1", resources: {requests: {cpu: 100m}}}]`

func (a app) deployments() string { return "/apis/apps/v1/namespaces/" + a.name + "/deployments" }

func (a app) expose() {
	a.create("namespaces/"+a.name+"/services", "{metadata: {name: web, labels: {dodona/service: "+a.name+"}}, spec: {selector: {app: web}, ports: [{port: 8080}]}}")
}

// deploy creates the first version, with edits as pairs of old and new text.
func (a app) deploy(edits ...string) {
	a.Helper()
	a.expose()
	a.create(a.deployments(), strings.NewReplacer(edits...).Replace(gatedDeployment))
	a.awaitComplete("v1")
}

func (a app) deployment() (d appsv1.Deployment) {
	a.api(http.MethodGet, a.deployments()+"/web", "", &d)
	return d
}

func (a app) edit(spec string) { a.Helper(); a.patch(a.deployments()+"/web", `{"spec": `+spec+`}`) }

func (a app) scale(replicas int) { a.Helper(); a.edit(fmt.Sprintf(`{"replicas": %d}`, replicas)) }

func (a app) setImage(tag string) {
	a.Helper()
	a.edit(`{"template": {"spec": {"containers": [{"name": "app", "image": "app:` + tag + `", "resources": {"requests": {"cpu": "100m"}}}]}}}`)
}

func (a app) kubectl(args string) string {
	return "kubectl --kubeconfig kubeconfig -n " + a.name + " " + args
}

func (a app) pods() (pods []*corev1.Pod) {
	for _, item := range a.kubelet.pods.List() {
		if p := item.(*corev1.Pod); p.Namespace == a.name && p.DeletionTimestamp == nil {
			pods = append(pods, p)
		}
	}
	return pods
}

func tagOf(p *corev1.Pod) string { return strings.TrimPrefix(p.Spec.Containers[0].Image, "app:") }

func (a app) pod(tag string) *corev1.Pod {
	a.Helper()
	pods := slices.DeleteFunc(a.pods(), func(p *corev1.Pod) bool { return tagOf(p) != tag })
	if len(pods) == 0 {
		a.Fatalf("no pod has the tag %s", tag)
	}
	return pods[0]
}

// awaitPods waits for a pattern of ready and total pods by tag, such as "v1 4/4, v2 0/1".
func (a app) awaitPods(pattern string) {
	a.Helper()
	want := regexp.MustCompile("^" + pattern + "$")
	a.await("the pods "+pattern, func() (bool, any) {
		ready, total := map[string]int{}, map[string]int{}
		for _, p := range a.pods() {
			if total[tagOf(p)]++; podIs(p, corev1.PodReady) {
				ready[tagOf(p)]++
			}
		}
		var parts []string
		for _, tag := range slices.Sorted(maps.Keys(total)) {
			parts = append(parts, fmt.Sprintf("%s %d/%d", tag, ready[tag], total[tag]))
		}
		return want.MatchString(strings.Join(parts, ", ")), parts
	})
}

// awaitComplete waits until the update has ended, in Kubernetes and at the host.
func (a app) awaitComplete(tag string) {
	a.Helper()
	var n int32
	a.awaitPods(tag + ` \d+/\d+`) // first, because this needs no API call
	a.await("the update to end", func() (bool, any) {
		d := a.deployment()
		n = *d.Spec.Replicas
		return d.Status.ObservedGeneration == d.Generation && d.Status.UpdatedReplicas == n && d.Status.Replicas == n && d.Status.AvailableReplicas == n, d.Status
	})
	a.awaitPods(fmt.Sprintf("%s %[2]d/%[2]d", tag, n))
	a.awaitService("all traffic on "+tag, func(s *donav1.StatusReply) bool {
		pods := a.pods()
		variant := cmp.Or(pods[0].Labels["dodona/variant"], pods[0].Labels["pod-template-hash"])
		others := slices.ContainsFunc(s.Config.Endpoints, func(e *donav1.Endpoint) bool { return e.Variant != variant || e.LbWeight == 0 })
		unweighted := !s.Policy.GetHoldNewVariants() && len(s.Config.Weights) == 0
		hasAllTraffic := unweighted || shareOf(s, variant) == 10_000
		return len(s.Config.Endpoints) == int(n) && !others && hasAllTraffic
	})
}

func shareOf(s *donav1.StatusReply, variant string) uint32 {
	for _, w := range s.GetConfig().GetWeights() {
		if w.Variant == variant {
			return cmp.Or(w.BasisPoints, 100*w.Weight)
		}
	}
	return 0
}

func (a app) status() (*donav1.StatusReply, error) {
	return donav1.NewControlPlaneClient(a.conns[0]).GetStatus(a.Context(), &donav1.GetStatusRequest{Service: a.name})
}

func (a app) awaitService(what string, condition func(*donav1.StatusReply) bool) (status *donav1.StatusReply) {
	a.Helper()
	a.await(what, func() (_ bool, saw any) {
		var err error
		status, err = a.status()
		return err == nil && condition(status), []any{status, err}
	})
	return status
}

// awaitCanary waits until a version's rollout awaits approval, at its last step.
func (a app) awaitCanary(tag string) *donav1.StatusReply {
	a.Helper()
	return a.awaitService("the canary "+tag, func(s *donav1.StatusReply) bool {
		return s.Rollout.GetAwaitingApproval() && s.VariantImages[s.Rollout.CanaryVariant] == "app:"+tag
	})
}

// awaitShare waits for the canary's weight in basis points.
func (a app) awaitShare(want uint32) *donav1.StatusReply {
	a.Helper()
	return a.awaitService(fmt.Sprint("a share of ", want), func(s *donav1.StatusReply) bool { return shareOf(s, s.Rollout.GetCanaryVariant()) == want })
}

// startCanary deploys v1 and holds v2.
func (a app) startCanary(edits ...string) *donav1.StatusReply {
	a.Helper()
	a.deploy(edits...)
	a.setImage("v2")
	return a.awaitCanary("v2")
}

func (a app) control(action donav1.ControlRolloutRequest_Action) {
	a.Helper()
	_, err := donav1.NewControlPlaneClient(a.conns[0]).ControlRollout(a.Context(), &donav1.ControlRolloutRequest{Service: a.name, Action: action, Reason: "requested by the test"})
	a.check(err)
}

func (a app) approve()  { a.Helper(); a.control(donav1.ControlRolloutRequest_ACTION_RESUME) }
func (a app) rollBack() { a.Helper(); a.control(donav1.ControlRolloutRequest_ACTION_ROLLBACK) }

func (a app) progress() (condition appsv1.DeploymentCondition) {
	for _, c := range a.deployment().Status.Conditions {
		if c.Type == appsv1.DeploymentProgressing {
			condition = c
		}
	}
	return condition
}

func (a app) awaitFailure(reason string) {
	a.Helper()
	a.await("the Deployment to fail", func() (bool, any) {
		c := a.progress()
		return c.Status == corev1.ConditionFalse && c.Reason == "ProgressDeadlineExceeded" && strings.Contains(c.Message, reason), c
	})
}

// awaitAlarm waits for an alarm about the Deployment or, if text is empty, for none.
func (a app) awaitAlarm(text string) {
	a.Helper()
	a.await("the alarm "+text, func() (bool, any) {
		host, err := donav1.NewHostAdminClient(a.conns[0]).GetHost(a.Context(), new(donav1.GetHostRequest))
		own := slices.DeleteFunc(host.GetAlarms(), func(alarm string) bool { return !strings.Contains(alarm, "Deployment "+a.name+"/web: ") })
		return err == nil && (len(own) == 0) == (text == "") && strings.Contains(strings.Join(own, ""), text), []any{own, err}
	})
}

// awaitEvents waits for the reasons of the controller's Events other than progress, in alphabetical order.
func (a app) awaitEvents(want string) {
	a.Helper()
	a.await("the Events "+want, func() (bool, any) {
		var list corev1.EventList
		a.api(http.MethodGet, "namespaces/"+a.name+"/events?fieldSelector=source=dona-kube", "", &list)
		var reasons []string
		for _, e := range list.Items {
			if e.Reason != "CanaryProgressing" && e.Reason != "CanaryWaiting" {
				reasons = append(reasons, strings.TrimPrefix(e.Reason, "Canary"))
			}
		}
		slices.Sort(reasons)
		return strings.Join(reasons, " ") == want, reasons
	})
}

func (a app) evict(p *corev1.Pod) error {
	_, err := a.request(http.MethodPost, apiURL+"/api/v1/"+podPath(p)+"/eviction", "{apiVersion: policy/v1, kind: Eviction, metadata: {name: "+p.Name+"}}")
	if err == nil {
		a.await("the eviction", func() (bool, any) {
			return !slices.ContainsFunc(a.pods(), func(other *corev1.Pod) bool { return other.UID == p.UID }), nil
		})
	}
	return err
}

// keepReady returns a function that fails if fewer than n pods have been ready since this call.
func (a app) keepReady(n int) (check func()) {
	a.Helper()
	k := a.kubelet
	a.await("the ready pods to be counted", func() (bool, any) {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.fewest[a.name] = len(k.ready[a.name])
		return k.fewest[a.name] >= n, k.fewest[a.name]
	})
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.fewest[a.name] < n {
			a.Errorf("only %d pods were ready at one time, want at least %d", k.fewest[a.name], n)
		}
	}
}

func (a app) freeze(on bool) {
	a.kubelet.mu.Lock()
	defer a.kubelet.mu.Unlock()
	a.kubelet.frozen[a.name] = on
}

var requestCount = regexp.MustCompile(`(?m)^apiserver_request_total\{code="(\d+)".*,resource="(\w*)".*,verb="(\w+)".*\} (\d+)$`)

// awaitNoWrites waits for a period without a write to anything that the controller may change,
// and without a forbidden one. The period spans at least two of its five-second probes.
func (c *cluster) awaitNoWrites(replicas int) {
	c.Helper()
	var quietSince, lastWrites int
	c.await("the API writes to stop", func() (bool, any) {
		text, err := c.request(http.MethodGet, apiURL+"/metrics", "")
		c.check(err)
		var probes, writes int
		for _, m := range requestCount.FindAllStringSubmatch(string(text), -1) {
			n, err := strconv.Atoi(m[4])
			c.check(err)
			switch code, resource, verb := m[1], m[2], m[3]; {
			case verb == "LIST" && resource == "nodes":
				probes += n
			case verb == "LIST", verb == "GET", verb == "WATCH":
			case code == "403", slices.Contains(strings.Fields("pods deployments replicasets configmaps events endpointslices"), resource):
				writes += n
			}
		}
		if writes != lastWrites {
			quietSince, lastWrites = probes, writes
		}
		return writes > 0 && probes > quietSince+replicas, writes
	})
}

func writeJSON(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(value) // the client retries
}
