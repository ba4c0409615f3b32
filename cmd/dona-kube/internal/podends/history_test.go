package podends

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func second(n int64) time.Time { return time.Unix(n, 0) }

// web returns a pod that was created at second 100.
func web(changes ...func(*corev1.Pod)) *pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web-0", UID: "first", CreationTimestamp: metav1.NewTime(second(100))},
		Spec: corev1.PodSpec{
			TerminationGracePeriodSeconds: new(int64(30)),
			InitContainers: []corev1.Container{
				{Name: "migrate"},
				{Name: "agent", Command: []string{"dona", "svid", "agent"}, RestartPolicy: new(corev1.ContainerRestartPolicyAlways)},
			},
			Containers: []corev1.Container{{Name: "app"}},
		},
		Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "10.1.0.4"}}, HostIPs: []corev1.HostIP{{IP: "10.0.0.1"}}},
	}
	for _, change := range changes {
		change(p)
	}
	return summarize(p)
}

func restarted(container string) func(*corev1.Pod) {
	last := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{FinishedAt: metav1.NewTime(second(200))}}
	return func(p *corev1.Pod) {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: container, LastTerminationState: last}}
	}
}

func evicted(p *corev1.Pod) { p.Status = corev1.PodStatus{Phase: corev1.PodFailed} }

func withSidecar(p *corev1.Pod) { p.Spec.InitContainers[1].Command = []string{"dona", "proxy"} }

func recreated(p *corev1.Pod) {
	p.UID = "second"
	p.CreationTimestamp = metav1.NewTime(second(250))
}

func callers(address string, startedAndHeard ...int64) (all []*donav1.MissingPod) {
	for times := range slices.Chunk(startedAndHeard, 2) {
		all = append(all, &donav1.MissingPod{Pod: "shop/web-0", Address: address, StartedUnixMs: times[0] * 1000, SinceUnixMs: times[1] * 1000})
	}
	return all
}

func TestMatch(t *testing.T) {
	for _, c := range []struct {
		name          string
		before, after *pod // seen at second 300
		missing       []*donav1.MissingPod
		want          []int64 // seconds of the reports
	}{
		{"running", nil, web(), callers("10.1.0.4", 110, 150), nil},
		{"deleted", web(), nil, callers("10.1.0.4", 110, 150), []int64{300}},
		{"behind its node's address", web(), nil, callers("10.0.0.1", 110, 150), []int64{300}},
		{"same name in another cluster", web(), nil, callers("10.2.0.4", 110, 150), nil},
		{"older than the pod", web(), nil, callers("10.1.0.4", 50, 150), nil},
		{"stopped within the grace period", web(), nil, callers("10.1.0.4", 110, 320), []int64{320}},
		{"heard long after the deletion", web(), nil, callers("10.1.0.4", 110, 400), nil},
		{"successor lost contact first", web(), nil, callers("10.0.0.1", 110, 320, 305, 310), nil},
		{"evicted", web(), web(evicted), callers("10.1.0.4", 110, 150), []int64{300}},
		{"recreated unseen", web(), web(recreated), callers("10.1.0.4", 110, 150, 260, 270), []int64{250}},
		{"restarted", web(), web(restarted("app")), callers("10.1.0.4", 110, 150, 200, 201), []int64{200}},
		{"restarted before the controller started", nil, web(restarted("app")), callers("10.1.0.4", 110, 150), []int64{200}},
		{"only the agent restarted", web(), web(restarted("agent")), callers("10.1.0.4", 110, 150), nil},
		{"may run in another container", web(withSidecar), web(withSidecar, restarted("app")), callers("10.1.0.4", 110, 150), nil},
	} {
		var h History
		h.observe(c.before, c.after, second(300))
		var got []int64
		for _, report := range h.match(c.missing) {
			got = append(got, report.DeletedUnixMs/1000)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got reports at %v, want %v", c.name, got, c.want)
		}
	}
}

func TestHistoryIsLimited(t *testing.T) {
	var h History
	for i := range int64(maxNames + 1) {
		h.observe(web(func(p *corev1.Pod) { p.Name = fmt.Sprint("web-", i) }), nil, second(300+i))
	}
	h.prune(second(300 + maxNames))
	if len(h.ends) != maxNames || h.ends["shop/web-0"] != nil {
		t.Errorf("kept %d names, and for the oldest %v", len(h.ends), h.ends["shop/web-0"])
	}
	if h.prune(second(301 + maxNames).Add(retention)) {
		t.Errorf("kept %d names beyond their retention", len(h.ends))
	}
}
