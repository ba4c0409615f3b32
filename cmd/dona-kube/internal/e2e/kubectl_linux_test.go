package e2e

import (
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// These tests control a release with kubectl alone.

func (a app) annotate(annotations ...string) {
	a.Helper()
	if out, err := a.command(append(strings.Fields(a.kubectl("annotate --overwrite deployment web")), annotations...)...).CombinedOutput(); err != nil {
		a.Fatalf("%v: %s", err, out)
	}
}

// awaitEvent returns the first message of the controller that contains text.
func (a app) awaitEvent(text string) string {
	a.Helper()
	return a.awaitSelected("source=dona-kube", text)
}

func (a app) awaitWarning(reason, text string) {
	a.Helper()
	if message := a.awaitSelected("type=Warning,reason="+reason, text); strings.Contains(message, "dona run") {
		a.Errorf("the advice does not fit Kubernetes: %s", message)
	}
}

func (a app) awaitSelected(selector, text string) (message string) {
	a.Helper()
	a.await("an Event with "+text, func() (bool, any) {
		var list corev1.EventList
		var seen []string
		a.api(http.MethodGet, "namespaces/"+a.name+"/events?fieldSelector="+selector, "", &list)
		for _, e := range list.Items {
			if message, seen = e.Message, append(seen, e.Message); strings.Contains(message, text) {
				return true, nil
			}
		}
		return false, seen
	})
	a.Log(message)
	return message
}

// runSuggestion runs the command at the end of an Event, as a user would paste it.
func (a app) runSuggestion(text string) {
	a.Helper()
	_, line, _ := strings.Cut(a.awaitEvent(text), "run: ")
	if out, err := a.command("sh", "-c", line+" --kubeconfig kubeconfig").CombinedOutput(); err != nil {
		a.Fatalf("%s: %v: %s", line, err, out)
	}
}

func testAnnotations(a app) {
	a.deploy()
	a.annotate("dodona/rollout=stepz: [1]", "dodona/aprove=x")
	a.awaitEvent("dodona/aprove: unknown annotation")
	a.awaitEvent("dodona/rollout: rollout:1:1: stepz")
	a.setImage("v2")
	a.awaitEvent("its rollout has not started; the workload's rollout settings were rejected")
	a.annotate("dodona/rollout={no_traffic: true, step: 1s, steps: [{percent: 10, approve: true}, {percent: 100, approve: true}]}", "dodona/aprove-")
	a.runSuggestion("step 1 of 2 awaits approval")
	a.runSuggestion("step 2 of 2 awaits approval")
	a.awaitComplete("v2")

	a.annotate("dodona/skip-canary=app:v3")
	a.setImage("v3")
	a.awaitComplete("v3")
	a.awaitEvent("it is named in dodona/skip-canary")
	a.edit(`{"template": {"metadata": {"annotations": {"config": "2"}}}}`) // the same image, so the annotations are outdated
	a.awaitCanary("v3")
	a.awaitEvent("dodona/skip-canary: it has no effect")
	a.awaitAlarm("")
	if entries := a.audit(a.name, "annotation"); len(entries) != 3 {
		a.Errorf("want two approvals and a skip in the audit log, got %v", entries)
	}
}

func testNoRequests(a app) {
	a.deploy("replicas: 4", "replicas: 4\n  progressDeadlineSeconds: 15")
	a.annotate("dodona/rollout={step: 1s, progress_deadline: 45s}")
	a.setImage("v2")
	a.awaitFailure("no caller reports requests")
	a.awaitEvent("set services.unused.join")
	a.awaitEvent("add no_traffic: true to the annotation dodona/rollout")
	a.awaitPods("v1 4/4, v2 0/1")
}

// The guide's way to leave replicas to an autoscaler.
func testHandOverReplicas(a app) {
	a.expose()
	a.write("replicas.yaml", gatedDeployment)
	a.run(a.kubectl("apply -f replicas.yaml"))
	edit := a.command(strings.Fields(a.kubectl("apply edit-last-applied deployment/web"))...)
	edit.Env = append(slices.Clip(edit.Env), "EDITOR=sed -i /replicas:/d")
	a.check(edit.Run())
	a.write("replicas.yaml", strings.Replace(gatedDeployment, "replicas: 4", "", 1))
	a.run(a.kubectl("apply -f replicas.yaml"))
	if n := *a.deployment().Spec.Replicas; n != 4 {
		a.Errorf("got %d replicas, want 4", n)
	}
}
