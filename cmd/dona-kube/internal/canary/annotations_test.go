package canary

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestAnnotations(t *testing.T) {
	for _, c := range []struct {
		key, value, warning string
		want                *donav1.CanaryControl
	}{
		{skipKey, " app:2\n", "", &donav1.CanaryControl{Skip: true}},
		{skipKey, "a", "", nil},
		{skipKey, "true", "not a version", nil},
		{approveKey, "b = 2", "", &donav1.CanaryControl{Approve: 2}},
		{approveKey, "b=0", "step number", nil},
		{acceptKey, "b=not-found:GET /a, slow\r\n", "", &donav1.CanaryControl{Accept: []string{"not-found:GET /a", "slow"}}},
		{acceptKey, "b", "VERSION=DIFFERENCE", nil},
		{acceptKey, "", "", nil},
		{"dodona/skip", "b", "unknown annotation", nil},
	} {
		w := build("a:stable:oo b:held:c")
		w.replicaSets[1].Annotations[imageKey], w.replicaSets[0].Annotations[imageKey], w.Annotations[c.key] = "app:1, sidecar:1", "app:2, sidecar:1", c.value
		p := decide(w, answer{}, now)
		if !proto.Equal(p.request.Control, c.want) || !strings.Contains(p.problem, c.warning) || (len(p.notices) == 0) != (c.warning == "") {
			t.Errorf("%s: %q gives %v and the notices %v", c.key, c.value, p.request.Control, p.notices)
		}
	}
}

func TestAdviceNeedsOnlyKubectl(t *testing.T) {
	for difference, want := range map[string]string{"": "rollout restart deployment web", "slow:GET /it's": `web 'dodona/accept=b=slow:GET /it'\''s'`} {
		got := named("a:stable:oo b:held:c").withKubectlAdvice("if that is intended, run: dona rollout accept web --variant b", &donav1.RolloutStatus{Difference: difference})
		if !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want it to end in %q", got, want)
		}
	}
}
