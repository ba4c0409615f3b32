package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"
)

// These tests check that the controller holds no update that the stable pods cannot stand in for.
// Their steps last an hour, so a held update fails the test.

// writeChart creates a chart with the application, whose image tag is the value tag.
func (a app) writeChart(edits ...string) {
	deployment := strings.NewReplacer(append(edits, "app:v1", "app:{{ .Values.tag }}")...).Replace(gatedDeployment)
	a.write(a.name+"/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}")
	a.write(a.name+"/templates/web.yaml", fmt.Sprintf(appRoutes, a.name)+deployment)
}

func (a app) helmLine(args string) string {
	return "helm --kubeconfig kubeconfig -n " + a.name + " " + args
}

func (a app) upgradeLine(tag string) string {
	return a.helmLine("upgrade --install web ./" + a.name + " --wait --set tag=" + tag)
}

// The history limit deletes the ReplicaSet of v1 before the rollback.
func testRollbackAfterRestart(a app) {
	a.writeChart("replicas: 4", "replicas: 4\n  revisionHistoryLimit: 1")
	a.run(a.upgradeLine("v1"))
	a.annotate("dodona/rollout=step: 1h", "dodona/skip-canary=app:v2")
	a.run(a.upgradeLine("v2"))
	a.run(a.kubectl("rollout restart deployment/web"))
	a.awaitComplete("v2")
	requests := a.sendThrough(10, "v2", viaIngress)
	a.run(a.helmLine("rollback web 1 --wait"))
	a.awaitComplete("v1")
	a.awaitEvent("it is a return to an earlier stable version")
	a.expectResponses(requests, "(200:v1 )?200:v2")

	a.annotate("dodona/skip-canary-")
	a.setImage("v2") // it was undone
	a.awaitJoined(a.name, 2)
}

// serveOtherPort listens on a port for the pods with a tag. All other pods refuse connections there.
func (a app) serveOtherPort(port, tag string) {
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, tag) })}
	ctx, stop := context.WithCancel(a.Context())
	a.Cleanup(func() {
		stop()
		_ = server.Close()
	})
	go func() {
		for listening := map[string]bool{"": true}; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			for _, p := range a.pods() {
				if tagOf(p) != tag || listening[p.Status.PodIP] {
					continue
				}
				if listener, err := net.Listen("tcp", net.JoinHostPort(p.Status.PodIP, port)); err == nil {
					listening[p.Status.PodIP] = true
					go func() { _ = server.Serve(listener) }()
				}
			}
		}
	}()
}

// expectReleaseWithService applies a version whose Service no longer reaches the old pods, first
// without the gate and then with it, and compares the failed requests.
func expectReleaseWithService(reason string, edits ...string) func(app) {
	return func(a app) {
		const perSecond, secondsToNotice = 10, 30 // on a loaded machine
		a.serveOtherPort("3000", "v2")
		failures := func(gate string) (failed int) {
			apply := func(edits ...string) {
				text := strings.Replace(fmt.Sprintf(appRoutes, a.name)+gatedDeployment, gateLine, gate, 1)
				a.write(a.name+".yaml", strings.NewReplacer(edits...).Replace(text))
				a.run(a.kubectl("apply -f " + a.name + ".yaml"))
			}
			apply()
			a.awaitPods("v1 4/4")
			a.annotate("dodona/rollout=step: 1h")
			requests := a.sendThrough(perSecond, "v1", viaIngress)
			apply(append(edits, "app:v1", "app:v2")...)
			a.awaitPods("v2 4/4")
			a.awaitRoute("v2", viaIngress)
			requests.stop()
			for response, n := range requests.counts {
				if !strings.HasPrefix(response, "200:") {
					failed += n
				}
			}
			a.run(a.kubectl("delete deployment web"))
			a.awaitPods("")
			return failed
		}
		plain, gated := failures(""), failures(gateLine)
		a.Logf("failed requests: %d without the gate, %d with it", plain, gated)
		if gated > plain+perSecond*secondsToNotice {
			a.Error("the gate prolonged the outage")
		}
		a.awaitEvent(reason)
	}
}

func testHistoryLimit(a app) {
	a.deploy("replicas: 4", "replicas: 4\n  revisionHistoryLimit: 2")
	for _, tag := range []string{"v2", "v3", "v4"} {
		a.setImage(tag)
		a.awaitCanary(tag)
		a.rollBack()
		a.awaitFailure("(app:" + tag + ")")
	}
	a.awaitEvent("beyond revisionHistoryLimit 2")
	a.edit(`{"revisionHistoryLimit": 3}`) // as the Event advises
	a.scale(0)
	a.awaitPods("")
	a.scale(2)
	a.awaitPods("v1 2/2, v4 0/1")
	a.awaitEvents("RolledBack RolledBack RolledBack Skipped StableAtRisk Started Started Started")
}
