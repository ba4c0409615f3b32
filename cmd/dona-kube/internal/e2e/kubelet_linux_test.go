package e2e

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// TestKubelet follows the guide on a real node, with the packaged chart and image.
func TestKubelet(t *testing.T) {
	c := startNode(t)
	c.write("values.yaml", c.guide("services"))
	c.write("website.yaml", c.guide("proxy"))
	c.useRelease(*dist)
	c.follow("kubectl create namespace", "--wait", "--wait -f website.yaml --timeout 10m")
	c.write("shop.yaml", strings.Join(c.guideManifests(), "---\n"))
	c.run("kubectl apply -f shop.yaml")
	const status = "kubectl -n shop rollout status deployment/checkout --timeout 10m"
	c.run(status)
	proxy := "http://" + c.resolve("dodona-proxy.dodona.svc.cluster.local.").String() + ":8080"
	service := "http://" + c.resolve("checkout.shop.svc.cluster.local.").String() + ":8080"
	for _, ip := range strings.Fields(c.run("kubectl -n dodona get pods -l app.kubernetes.io/component=proxy -o jsonpath={..status.podIP}")) {
		c.awaitOK("http://" + ip + ":8080")
	}
	c.awaitOK(proxy)
	c.awaitOK(service)

	// during sends requests to the Service's own address while a step runs, and checks their responses.
	during := func(step string, perSecond float64, responses string, run func()) {
		t.Helper()
		begin, requests := time.Now(), c.send(perSecond, service)
		run()
		t.Logf("%s: %.0f s", step, time.Since(begin).Seconds())
		c.expectResponses(requests, responses)
	}
	awaitPods := func(n int, version string) {
		t.Helper()
		want := strings.Repeat(appImage+":"+version+" True\n", n)
		c.await("the pods "+want, func() (bool, any) {
			got, err := c.command("kubectl", "-n", "shop", "get", "pods", "-o",
				`jsonpath={range .items[*]}{.spec.containers[0].image} {.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}`).Output()
			return err == nil && string(got) == want, string(got)
		})
	}

	during("good version", 5, "200:1 200:2", func() {
		c.follow("kubectl -n shop set image")
		awaitPods(4, "2")
		c.awaitOutput("kubectl -n shop describe deployment checkout", "CanaryPromoted")
		c.follow("kubectl -n shop describe")
	})
	// When the hanging pod is removed, the proxies retry the requests that still wait for it.
	for _, bad := range []struct{ version, response string }{{"500", " 500:500"}, {"404", " 404:404"}, {"hang", "( timeout)?"}} {
		// The rehearsal would stop the version before any request, and each undo restores this annotation.
		c.run("kubectl -n shop annotate deployment/checkout dodona/rollout-")
		during("version "+bad.version, 50, "200:2"+bad.response, func() {
			c.run("kubectl -n shop set image deployment/checkout app=" + appImage + ":" + bad.version)
			out, err := c.command(strings.Fields(status)...).CombinedOutput()
			if err == nil || !strings.Contains(string(out), "exceeded its progress deadline") {
				t.Errorf("%s: %v\n%s", status, err, out)
			}
			c.awaitOutput("kubectl -n shop get events --field-selector reason=CanaryRolledBack", ":"+bad.version+")")
			awaitPods(4, "2")
			c.run("kubectl -n shop rollout undo deployment/checkout")
			c.awaitOutput(status, "successfully")
		})
	}
	startLongCanary := func() {
		c.run(`kubectl -n shop annotate --overwrite deployment/checkout dodona/rollout={"step":"1h"}`)
		c.run("kubectl -n shop set env deployment/checkout VERSION=3")
		c.awaitJoined("shop", 2)
	}
	during("proxy restart", 100, "200:2 200:3", func() {
		startLongCanary()
		old := c.run("kubectl -n dodona get pods -o name -l app.kubernetes.io/component=proxy")
		c.run("kubectl -n dodona rollout restart deployment/dodona-proxy")
		c.run("kubectl -n dodona wait --for delete --timeout 5m " + old)
		c.awaitJoined("shop", 2)
	})
	ofProxies, ofPods := c.lossFromKills("dodona", "app.kubernetes.io/component=proxy", service), c.lossFromKills("shop", "app=checkout", service)
	if t.Logf("requests lost in four kills: proxies %d, application pods %d", ofProxies, ofPods); ofProxies > ofPods {
		t.Error("killing a proxy loses more requests than killing an application pod")
	}
	c.run("kubectl -n shop rollout undo deployment/checkout")
	awaitPods(4, "2")
	c.awaitJoined("shop", 0)
	t.Log(c.run("kubectl -n shop get events --field-selector involvedObject.kind=Deployment"))

	during("scaling without Dodona", 50, "200:2", func() {
		defer c.expectResponses(c.send(50, proxy), "200:2")
		c.run("kubectl -n dodona scale deployment/dodona-controller statefulset/dodona-host --replicas 0")
		c.awaitOutput("kubectl -n dodona get pods -l app.kubernetes.io/component!=proxy", "No resources")
		c.run("kubectl -n shop scale deployment/checkout --replicas 5")
		awaitPods(5, "2")
	})
	c.run("kubectl -n dodona scale deployment/dodona-controller statefulset/dodona-host --replicas 1")
	during("uninstall during a canary", 50, "200:2 200:3", func() {
		startLongCanary()
		c.follow("helm uninstall", "-n dodona", "-n dodona --wait --timeout 10m")
		c.awaitJoined("shop", 0)
		c.run(status)
	})
	c.run("kubectl -n shop set image deployment/checkout app=" + appImage + ":1")
	c.run(status)
	awaitPods(5, "1")
	// Other tests check what the controller does after such commands. Here, Kubernetes must accept them as printed.
	for _, start := range []string{
		"kubectl -n shop get events", "v=", "kubectl -n shop rollout undo deployment/checkout      # revert",
		"kubectl -n shop rollout undo deployment/checkout   # only", "kubectl -n shop patch",
	} {
		c.follow(start)
	}
	if pulls := c.run("kubectl get events -A --field-selector reason=Pulling -o name"); pulls != "" {
		t.Errorf("the kubelet tried to pull images:\n%s", pulls)
	}
}

// follow runs the guide's block of commands that begins with start, after replacing pairs of strings.
func (c *cluster) follow(start string, edits ...string) {
	c.Helper()
	script := strings.NewReplacer(edits...).Replace(c.guideBlock("sh", regexp.QuoteMeta(start)))
	if out, err := c.command("sh", "-ec", script).CombinedOutput(); err != nil {
		c.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// lossFromKills kills the process of a ready pod four times, and counts the failed requests.
func (c *cluster) lossFromKills(namespace, selector, url string) (lost int) {
	var pods corev1.PodList
	c.api(http.MethodGet, "namespaces/"+namespace+"/pods?labelSelector="+selector, "", &pods)
	ready := slices.DeleteFunc(pods.Items, func(p corev1.Pod) bool { return !podIs(&p, corev1.PodReady) })
	requests := c.send(100, url)
	for i := range 4 {
		p := &ready[i%len(ready)]
		killed := p.Status.ContainerStatuses[0].ContainerID
		routed := regexp.MustCompile(`goto endpoint-\w+-shop/checkout/tcp/http__` + regexp.QuoteMeta(p.Status.PodIP+"/"))
		c.await("kube-proxy to use the pod", func() (bool, any) {
			rules := c.run("nft list table ip kube-proxy")
			return routed.MatchString(rules), rules
		})
		c.run("ctr -n k8s.io tasks kill --signal SIGKILL " + strings.TrimPrefix(killed, "containerd://"))
		c.await("the restart", func() (bool, any) {
			c.api(http.MethodGet, podPath(p), "", p)
			return podIs(p, corev1.PodReady) && p.Status.ContainerStatuses[0].ContainerID != killed, p.Status
		})
		c.awaitJoined("shop", 2)
	}
	requests.stop()
	for response, n := range requests.counts {
		if !strings.HasPrefix(response, "200:") {
			lost += n
		}
	}
	return lost
}
