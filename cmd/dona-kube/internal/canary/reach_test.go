package canary

import (
	"net"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// fixedNetwork has a result for the pods of a, and one for those of b.
type fixedNetwork struct {
	stable, canary dialResult
	relabeled      bool
}

func (n fixedNetwork) listed(string, pod) bool { return n.relabeled }

func (n fixedNetwork) dial(p pod, _ int32) dialResult {
	if p.UID[0] == 'a' {
		return n.stable
	}
	return n.canary
}

func parseServices(t *testing.T, text string) (services []*corev1.Service) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(text), &services); err != nil {
		t.Fatal(err)
	}
	for _, s := range services {
		for i := range s.Spec.Ports {
			s.Spec.Ports[i].Protocol = corev1.ProtocolTCP
		}
	}
	return services
}

func TestUnreachableStable(t *testing.T) {
	const (
		port     = "{spec: {selector: {app: web}, ports: [{targetPort: 3000}]}}"
		named    = "{spec: {selector: {app: web}, ports: [{targetPort: http}]}}"
		twoPorts = "{spec: {selector: {app: web}, ports: [{name: web, targetPort: 3000}, {targetPort: admin}]}}"
		label    = "{spec: {selector: {tier: new}}}"
	)
	moved := fixedNetwork{stable: refused, canary: accepted}
	for name, c := range map[string]struct {
		services, stablePorts, canaryPorts string
		network                            fixedNetwork
		stableIsNewer                      bool
		want                               string
	}{
		"moved port":                   {services: port, network: moved, want: "targetPort 3000"},
		"both listen":                  {services: port, stablePorts: "8080", canaryPorts: "3000", network: fixedNetwork{stable: accepted, canary: accepted}},
		"neither listens":              {services: port, network: fixedNetwork{stable: refused, canary: refused}},
		"no result yet":                {services: port, stablePorts: "8080", canaryPorts: "3000", network: fixedNetwork{canary: accepted}},
		"stable is starting":           {services: port, network: moved, stableIsNewer: true},
		"stable's node is silent":      {services: port, network: fixedNetwork{stable: unanswered, canary: accepted}},
		"blocked, with a moved port":   {services: port, stablePorts: "8080", canaryPorts: "3000", network: fixedNetwork{stable: unanswered}, want: "targetPort 3000"},
		"blocked, with a new mention":  {services: port, stablePorts: "9090", canaryPorts: "9090 3000", network: fixedNetwork{stable: unanswered}},
		"new name":                     {services: named, stablePorts: "web 8080", canaryPorts: "http 8080", want: "targetPort http"},
		"same name":                    {services: named, stablePorts: "http 8080", canaryPorts: "http 3000", network: moved},
		"misspelled name":              {services: named},
		"another port works":           {services: twoPorts, stablePorts: "admin", network: moved},
		"only the labeled port counts": {services: "{metadata: {labels: {dodona/port: web}}, " + twoPorts[1:], stablePorts: "admin", network: moved, want: "targetPort 3000"},
		"new selector":                 {services: label, want: "does not select"},
		"relabeled pods":               {services: label, network: fixedNetwork{relabeled: true}},
		"selects neither":              {services: "{spec: {selector: {tier: typo}}}"},
		"an older Service remains":     {services: label + ", {spec: {selector: {tier: old}}}"},
	} {
		w := build("a:stable:oo b:held:c")
		canary, stable := w.replicaSets[0], w.replicaSets[1]
		canary.Spec.Template.Labels = map[string]string{"app": "web", "tier": "new"}
		stable.Spec.Template.Labels = map[string]string{"app": "web", "tier": "old"}
		canary.Annotations[portsKey], stable.Annotations[portsKey] = c.canaryPorts, c.stablePorts
		canary.pods[0].Status.PodIP = "192.0.2.2"
		for _, p := range stable.pods {
			p.Status.PodIP = "192.0.2.1"
			if c.stableIsNewer {
				p.Status.Conditions[1].LastTransitionTime = metav1.NewTime(now)
			}
		}
		w.exposedBy = parseServices(t, "["+c.services+"]")
		if got := w.unreachableStable(c.network); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestReleasingARejectedVersionKeepsAnAlarm(t *testing.T) {
	w := build("a:stable:oo b:rejected:c")
	w.cutOff = "Service web does not select the stable pods"
	released := decide(w, answer{}, now)
	w.replicaSets[0].record, w.replicaSets[0].note = released.records["b"], released.records[noteKey(w.replicaSets[0])]
	w.cutOff = ""
	if problem := decide(w, answer{}, now).problem; released.event.kind != corev1.EventTypeWarning || !strings.Contains(problem, "it was rolled back") {
		t.Errorf("got the Event %v and the alarm %q", released.event, problem)
	}
}

func TestClusterNetworkRepeatsARefusedConnection(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := listener.Addr().(*net.TCPAddr)
	_ = listener.Close()
	n := &clusterNetwork{changed: make(chan struct{}, 1), ports: map[podPort]*portState{}}
	p := pod{Pod: &corev1.Pod{Status: corev1.PodStatus{PodIP: "127.0.0.1"}}}
	await := func(want dialResult) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); n.dial(p, int32(address.Port)) != want; time.Sleep(10 * time.Millisecond) {
			n.forgetUnused()
			if time.Now().After(deadline) {
				t.Fatalf("the result did not become %d", want)
			}
		}
	}
	await(refused)
	if listener, err = net.ListenTCP("tcp", address); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	await(accepted)
	n.forgetUnused()
	n.forgetUnused()
	if len(n.ports) > 0 {
		t.Error("an unused port is still remembered")
	}
}
