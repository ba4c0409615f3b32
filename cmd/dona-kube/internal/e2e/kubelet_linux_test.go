package e2e

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestKubelet follows the guide on a real node, with the packaged chart and image.
func TestKubelet(t *testing.T) {
	c := startNode(t)
	c.run("kubectl create namespace shop")
	c.write("values.yaml", c.guide("services"))
	c.write("website.yaml", c.guide("proxy"))
	c.run("helm install dodona " + c.artifact("dodona-*.tgz") + " -n dodona -f values.yaml -f website.yaml --wait --timeout 10m")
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

	// during sends requests to both addresses while a step runs, and checks their responses.
	during := func(step, viaProxy, viaService string, run func()) {
		t.Helper()
		begin, stopProxy, stopService := time.Now(), c.countResponses(proxy), c.countResponses(service)
		defer func() {
			got := []map[string]int{stopProxy(), stopService()}
			t.Logf("%s: %.0f s; proxy %v; Service %v", step, time.Since(begin).Seconds(), got[0], got[1])
			for i, want := range []string{viaProxy, viaService} {
				if responses := strings.Join(slices.Sorted(maps.Keys(got[i])), " "); responses != want {
					t.Errorf("%s: got the responses %q, want %q", step, responses, want)
				}
			}
		}()
		run()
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

	during("good version", "200:1 200:2", "200:1 200:2", func() {
		c.run("kubectl -n shop set image deployment/checkout app=" + appImage + ":2")
		c.run(status)
		awaitPods(4, "2")
		c.awaitOutput("kubectl -n shop describe deployment checkout", "CanaryPromoted")
	})
	during("bad version", "200:2 500:bad", "200:2", func() {
		c.run("kubectl -n shop set image deployment/checkout app=" + appImage + ":bad")
		out, err := c.command(strings.Fields(status)...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "exceeded its progress deadline") {
			t.Errorf("%s: %v\n%s", status, err, out)
		}
		c.awaitOutput("kubectl -n shop describe deployment checkout", "CanaryRolledBack")
	})
	during("undo", "200:2", "200:2", func() {
		c.run("kubectl -n shop rollout undo deployment/checkout")
		awaitPods(4, "2")
		c.run(status)
	})
	t.Log(c.run("kubectl -n shop get events --field-selector involvedObject.kind=Deployment"))

	during("scaling without Dodona", "200:2", "200:2", func() {
		c.run("kubectl -n dodona scale deployment/dodona-controller statefulset/dodona-host --replicas 0")
		c.awaitOutput("kubectl -n dodona get pods -l app.kubernetes.io/component!=proxy", "No resources")
		c.run("kubectl -n shop scale deployment/checkout --replicas 5")
		awaitPods(5, "2")
	})
	c.run("helm uninstall dodona -n dodona --wait --timeout 10m")
	c.run(status)
	c.run("kubectl -n shop set image deployment/checkout app=" + appImage + ":1")
	c.run(status)
	awaitPods(5, "1")
	if pulls := c.run("kubectl get events -A --field-selector reason=Pulling -o name"); pulls != "" {
		t.Errorf("the kubelet tried to pull images:\n%s", pulls)
	}
}

// countResponses sends requests on new connections, and counts them by STATUS:BODY or error.
func (c *cluster) countResponses(url string) (stop func() map[string]int) {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	get := func() string {
		resp, err := client.Get(url)
		if err != nil {
			return err.Error()
		}
		defer func() { _ = resp.Body.Close() }()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("%d:%s", resp.StatusCode, body)
	}
	counts := map[string]int{}
	ctx, cancel := context.WithCancel(c.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			counts[get()]++
		}
	})
	return func() map[string]int { cancel(); sender.Wait(); return counts }
}
