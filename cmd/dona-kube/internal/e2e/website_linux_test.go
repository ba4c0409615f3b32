package e2e

import (
	"os"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// TestWebsite releases a website with the guide's values and manifests, behind one Traefik.
func TestWebsite(t *testing.T) {
	if os.Getenv("DONA_TEST_APPS") == "" {
		t.Skip("long test; set DONA_TEST_APPS=1")
	}
	adapt := strings.NewReplacer("checkout", "site", "shop", "site", "10.244.0.0/16", "198.18.0.0/16")
	e := startEdge(t, adapt.Replace(newSandbox(t).guide("proxy")), []string{"joined"}, "site", "strict", "new-check", "unreachable", "template")
	e.serveSite()
	var with, without int
	e.stage(t, "release", map[string]func(app){
		"site":    func(a app) { with = testGuideWebsite(a) },
		"control": func(a app) { without = testWithoutDodona(a) },
		"joined":  testJoinedWebsite, "strict": testHostCheck, "new-check": testNewHostCheck,
		"unreachable": testUnreachablePods, "template": testTemplateWithCheck,
	})
	t.Logf("page views that a good release broke: %d with Dodona, %d without", with, without)
	if with > without {
		t.Error("Dodona broke more page views")
	}
}

// guideSettings returns the annotation dodona/rollout of the guide's Deployment.
func (s *sandbox) guideSettings() string {
	var d appsv1.Deployment
	s.check(yaml.Unmarshal([]byte(s.guide("apiVersion: apps")), &d))
	return d.Annotations["dodona/rollout"]
}

// withSettings returns the edit for applySite that replaces the guide's settings with one line.
func (a app) withSettings(settings string) []string {
	return []string{strings.ReplaceAll(strings.TrimSpace(a.guideSettings()), "\n", "\n      "), settings}
}

// applySite applies the guide's manifests under the test's names. Only the app named site gets the
// website's Ingress. edits are pairs of old and new text.
func (a app) applySite(tag string, edits ...string) {
	a.Helper()
	manifests := slices.DeleteFunc(a.guideManifests(), func(manifest string) bool {
		otherIngress := strings.Contains(manifest, "kind: Ingress") && strings.Contains(manifest, "dodona-proxy") != (a.name == "site")
		return otherIngress || strings.Contains(manifest, "kind: HorizontalPodAutoscaler")
	})
	text := strings.Join(manifests, "---\n")
	for edit := range slices.Chunk(edits, 2) {
		if !strings.Contains(text, edit[0]) {
			a.Fatalf("the guide's manifests lack %q", edit[0])
		}
		text = strings.ReplaceAll(text, edit[0], edit[1])
	}
	a.write(a.name+".yaml", strings.NewReplacer(
		"labels: {app: checkout}\n    spec:", "labels: {app: web, simulated: timed}\n    spec:\n      nodeName: node",
		appImage+":1", "app:"+tag, "service: checkout", "service: "+a.name, "checkout", "web", "shop", a.name, "8080", sitePort,
	).Replace(text))
	a.run("kubectl --kubeconfig kubeconfig apply -f " + a.name + ".yaml")
}

func (a app) deploySite(tag string, edits ...string) {
	a.Helper()
	a.applySite(tag, edits...)
	a.awaitComplete(tag)
}

// brokenViews waits until only pods of v2 are left, and stops the views.
func (a app) brokenViews(views *traffic) int {
	a.Helper()
	a.awaitPods("v2 4/4")
	a.await("the old pods to stop", func() (bool, any) {
		images := a.run(a.kubectl("get pods -o jsonpath={..image}"))
		return !strings.Contains(images, "app:v1"), images
	})
	a.expectResponses(views, "(broken )?v1 v2")
	return views.counts[brokenView]
}

func (a app) awaitPromotion() {
	a.Helper()
	a.awaitEvent("step 2 of 2")
	a.awaitEvent("was promoted")
}

func testGuideWebsite(a app) (broken int) {
	if strings.Contains(a.guideSettings(), "/pricing") {
		a.Fatal("the guide lists the page that this test breaks")
	}
	a.deploySite("v1")
	views := a.browse()
	if _, compressed, err := a.newVisitor(0).get("/assets/app.v1.js", "no-cors"); !compressed {
		a.Errorf("the script is not compressed; error: %v", err)
	}
	for _, tag := range []string{"noscript", "error"} {
		a.applySite(tag)
		a.awaitWarning("CanaryRolledBack", "(app:"+tag+"): built-in rehearsal: GET /pricing")
		a.awaitPods("v1 4/4")
	}
	a.expectResponses(views, "v1")

	views = a.browse()
	a.applySite("v2")
	a.awaitPromotion()
	a.awaitEvents("Promoted RolledBack RolledBack Skipped Started Started Started")
	return a.brokenViews(views)
}

// The namespace is not bound, so this is a plain rolling update.
func testWithoutDodona(a app) (broken int) {
	a.create("namespaces", "metadata: {name: "+a.name+"}")
	a.create("namespaces/"+a.name+"/serviceaccounts", "metadata: {name: default}")
	plain := []string{"readinessGates: [{conditionType: dodona/promoted}]", "", "labels: {dodona/service: checkout}", ""}
	a.applySite("v1", plain...)
	a.awaitPods("v1 4/4")
	views := a.browse()
	a.applySite("v2", plain...)
	return a.brokenViews(views)
}

// A website with an API's setup and no links is warned. Its second canary has the remembered pages.
func testJoinedWebsite(a app) {
	minimal := a.withSettings("rehearse: true")
	a.deploySite("v1", minimal...)
	views := a.browse()
	a.applySite("v2", minimal...)
	a.awaitWarning("RehearsalIncomplete", "only one page")
	a.awaitWarning("SessionsAtRisk", "instead of setting services.joined.join")
	a.awaitPromotion()
	a.brokenViews(views)
	a.applySite("noscript", minimal...)
	a.awaitWarning("CanaryRolledBack", "built-in rehearsal: GET /pricing")
}

func testHostCheck(a app) {
	a.deploySite("strict", a.withSettings("rehearse_url: https://shop.example.com")...)
	a.awaitWarning("InvalidAnnotation", "list a full URL")
	a.applySite("strict-error", a.withSettings("{rehearse: true, rehearse_paths: [/pricing]}")...)
	a.awaitWarning("RehearsalIncomplete", "Host: localhost")
	a.applySite("strict-error", a.withSettings(`{rehearse: true, rehearse_paths: [/pricing, "https://shop.example.com/cart"]}`)...)
	a.awaitWarning("CanaryRolledBack", "built-in rehearsal: GET /pricing")
}

func testNewHostCheck(a app) {
	a.deploySite("v1")
	a.applySite("strict", a.withSettings("rehearse: true")...)
	a.awaitWarning("CanaryRolledBack", "Host: localhost")
	a.applySite("strict")
	a.awaitWarning("RetryRequired", "kubectl.kubernetes.io/restartedAt")
	a.applySite("strict", "    metadata:\n", "    metadata:\n      annotations: {kubectl.kubernetes.io/restartedAt: again}\n")
	a.awaitPromotion()
}

// Nothing listens on the pods' port. The API server validates the policy, but nothing enforces it.
func testUnreachablePods(a app) {
	a.deploySite("v1", "8080", "8083")
	a.applySite("v2", "8080", "8083")
	a.awaitWarning("RehearsalIncomplete", "NetworkPolicies")
	policy := a.guide("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata")
	a.create("/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies?fieldValidation=Strict", policy)
}

func testTemplateWithCheck(a app) {
	a.deploySite("v1")
	adapt := strings.NewReplacer("checkout", a.name, "smoke.shop.svc", "127.0.0.1:8081", "shop", a.name)
	a.write("service.yaml", adapt.Replace(a.guide("service")))
	a.operate("apply -f service.yaml")
	a.applySite("noscript", a.withSettings("rehearse_paths: [/help]")...)
	a.awaitWarning("InvalidAnnotation", "move the annotation's settings into that template")
	a.applySite("noscript", a.withSettings("")...)
	a.awaitWarning("CanaryRolledBack", "built-in rehearsal: GET /pricing")
}
