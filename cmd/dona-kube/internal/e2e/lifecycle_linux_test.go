package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
)

const guideDeployment = "/apis/apps/v1/namespaces/shop/deployments/checkout"

// TestCanaryLifecycle follows the guide's Deployment through an outage of Dodona and its
// removal. No host ever runs.
func TestCanaryLifecycle(t *testing.T) {
	l := &lifecycle{&release{cluster: newCluster(newSandbox(t))}}
	l.start("job-controller", strings.Fields("kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --leader-elect=false --controllers job")...)
	l.create("namespaces/shop/serviceaccounts", "metadata: {name: default}")
	l.check(os.CopyFS(l.Path("chart"), os.DirFS(repository+"/examples/deploy/helm/dodona")))
	l.write("values.yaml", l.guide("services"))
	l.helm("install", "-f values.yaml")
	l.applyGuide()

	// The controller opens the gates of the first version, and then stops for good.
	l.controllerPod = l.component("controller")
	l.controller = l.startContainer(l.controllerPod, l.controllerPod.Spec.Containers[0])
	l.awaitPods(map[string]int{"1 ready": 4})
	l.testAlertMetrics()
	l.awaitPolicy()
	terminate(l.controller)

	l.patch(guideDeployment+"/scale", `{"spec": {"replicas": 6}}`)
	l.api(http.MethodDelete, podPath(&l.awaitPods(map[string]int{"1 ready": 6})[0]), "", nil)
	l.awaitPods(map[string]int{"1 ready": 6})
	l.setImage("2")
	l.api(http.MethodDelete, podPath(&l.awaitPods(map[string]int{"1 ready": 6, "2 held": 2})[0]), "", nil)
	l.awaitPods(map[string]int{"1 ready": 6, "2 held": 2})
	l.setImage("1")
	l.awaitPods(map[string]int{"1 ready": 6})

	// An upgrade keeps the controller's records, and runs no hook: Helm would wait for it.
	l.helm("upgrade", "-f values.yaml --set services.cart.namespace=other")
	l.awaitPolicy()
	l.helmWithHook("upgrade dodona ./chart -f values.yaml --set controller.canary.enabled=false")
	l.expectNoRoles()
	l.setImage("2")
	l.awaitPods(map[string]int{"2 ready": 6})

	l.helm("upgrade", "-f values.yaml")
	l.patch(guideDeployment, `{"spec": {"template": {"spec": {"readinessGates": [{"conditionType": "dodona/promoted"}]}}}}`)
	l.awaitPods(map[string]int{"2 ready": 6, "2 held": 2})
	// The policy still sees changes, although it was removed and installed again.
	l.patch("namespaces/shop/configmaps/dodona-stable", `{"data": {"later": "stable"}}`)
	l.await("the reinstalled policy", func() (bool, any) { return l.skipsGate("later"), nil })
	l.helmWithHook("uninstall dodona")
	l.expectNoRoles()
	l.awaitPods(map[string]int{"2 ready": 6})
}

type lifecycle struct{ *release }

// guideManifests returns the Kubernetes objects in the guide, without its alternatives for routing.
func (s *sandbox) guideManifests() (manifests []string) {
	text, err := os.ReadFile(repository + "/docs/deploy/kubernetes.md")
	s.check(err)
	guide, _, _ := strings.Cut(string(text), "\n## How requests reach a canary\n")
	for _, example := range regexp.MustCompile("(?s)```yaml\n(apiVersion:.*?)```").FindAllStringSubmatch(guide, -1) {
		manifests = append(manifests, example[1])
	}
	return manifests
}

func (l *lifecycle) applyGuide() {
	var kinds []string
	for _, manifest := range l.guideManifests() {
		var o metav1.PartialObjectMetadata
		l.check(yaml.Unmarshal([]byte(manifest), &o))
		group := strings.Replace("/apis/"+o.APIVersion, "/apis/v1", "/api/v1", 1)
		resource := strings.Replace(strings.ToLower(o.Kind)+"s", "sss", "sses", 1)
		l.create(group+"/namespaces/"+o.Namespace+"/"+resource+"?fieldValidation=Strict", manifest)
		kinds = append(kinds, o.Kind)
	}
	if got := strings.Join(kinds, " "); got != "Service Deployment PodDisruptionBudget Ingress Ingress HorizontalPodAutoscaler" {
		l.Fatalf("the guide has these objects: %s", got)
	}
}

func (l *lifecycle) setImage(version string) {
	var d appsv1.Deployment
	l.api(http.MethodGet, guideDeployment, "", &d)
	d.Spec.Template.Spec.Containers[0].Image = appImage + ":" + version
	containers, err := json.Marshal(d.Spec.Template.Spec.Containers)
	l.check(err)
	l.patch(guideDeployment, `{"spec": {"template": {"spec": {"containers": `+string(containers)+`}}}}`)
}

// awaitPods acts as the kubelet until the pods have these versions and states. It returns the ready ones.
func (l *lifecycle) awaitPods(want map[string]int) (ready []corev1.Pod) {
	l.Helper()
	l.await(fmt.Sprint("the pods ", want), func() (bool, any) {
		var pods corev1.PodList
		l.api(http.MethodGet, "namespaces/shop/pods", "", &pods)
		got := map[string]int{}
		ready = nil
		for _, p := range pods.Items {
			state := "held"
			if podIs(&p, corev1.PodReady) {
				state, ready = "ready", append(ready, p)
			} else if len(p.Spec.ReadinessGates) == 0 || podIs(&p, p.Spec.ReadinessGates[0].ConditionType) {
				state = "starting"
				p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue})
				body, err := json.Marshal(map[string]any{"status": p.Status})
				l.check(err)
				_, _ = l.request(http.MethodPatch, apiURL+"/api/v1/"+podPath(&p)+"/status", string(body)) // it may be gone
			}
			got[strings.TrimPrefix(p.Spec.Containers[0].Image, appImage+":")+" "+state]++
		}
		return fmt.Sprint(got) == fmt.Sprint(want), got
	})
	return ready
}

// awaitPolicy waits until the API server applies the policy to a stable ReplicaSet.
func (l *lifecycle) awaitPolicy() {
	l.Helper()
	l.await("the admission policy", func() (bool, any) {
		records := l.configMap("shop", "dodona-stable")
		for replicaSet := range records {
			if l.skipsGate(replicaSet) {
				return true, nil
			}
		}
		return false, records
	})
}

// skipsGate reports whether a new pod of a ReplicaSet loses Dodona's gate. Other gates must stay.
func (l *lifecycle) skipsGate(replicaSet string) bool {
	var p corev1.Pod
	l.api(http.MethodPost, "namespaces/shop/pods?dryRun=All", `metadata:
  name: new
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: `+replicaSet+`, uid: any}]
spec:
  readinessGates: [{conditionType: example.org/other}, {conditionType: dodona/promoted}]
  containers: [{name: app, image: app}]`, &p)
	if gates := p.Spec.ReadinessGates; len(gates) == 0 || gates[0].ConditionType != "example.org/other" {
		l.Fatalf("the policy left the gates %v", gates)
	}
	return len(p.Spec.ReadinessGates) == 1
}

// testAlertMetrics detects a misspelled metric, which the rules' own tests cannot.
func (l *lifecycle) testAlertMetrics() {
	rules, err := os.ReadFile(repository + "/examples/deploy/prometheus/alerts.yml")
	l.check(err)
	names := regexp.MustCompile(`dona_kube_\w+`).FindAllString(string(rules), -1)
	if len(names) == 0 {
		l.Fatal("no alert uses the controller's metrics")
	}
	for _, name := range names {
		l.await(name, func() (bool, any) {
			metrics, err := l.request(http.MethodGet, "http://127.0.0.1:7610/metrics", "")
			return err == nil && strings.Contains(string(metrics), "\n"+name+" 1\n"), string(metrics)
		})
	}
}

// helmWithHook runs a Helm command, and the pod of the Job that it waits for.
func (l *lifecycle) helmWithHook(args string) {
	l.Helper()
	helm := l.start("helm", strings.Fields("helm --kubeconfig kubeconfig -n dodona "+args)...)
	p := l.component("ungate")
	if code := l.startContainer(p, p.Spec.Containers[0]).Wait(); code != 0 {
		l.Fatalf("the hook exited with code %d", code)
	}
	l.patch(podPath(p)+"/status", `{"status": {"phase": "Succeeded"}}`)
	if code := helm.Wait(); code != 0 {
		l.Fatalf("helm exited with code %d", code)
	}
}

func (l *lifecycle) expectNoRoles() {
	l.Helper()
	var roles rbacv1.RoleList
	l.api(http.MethodGet, "/apis/rbac.authorization.k8s.io/v1/roles?labelSelector=app.kubernetes.io/name=dodona", "", &roles)
	for _, role := range roles.Items {
		l.Errorf("the Role %s/%s is left", role.Namespace, role.Name)
	}
}
