package join

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
)

func service(t *testing.T, text string) *corev1.Service {
	s := new(corev1.Service)
	if err := yaml.Unmarshal([]byte(text), s); err != nil {
		t.Fatal(err)
	}
	for i := range s.Spec.Ports {
		s.Spec.Ports[i].Protocol = corev1.ProtocolTCP
	}
	return s
}

func TestJoinablePorts(t *testing.T) {
	const two = "spec: {ports: [{name: web, targetPort: 80}, {name: admin, targetPort: 90}]}"
	for text, want := range map[string]string{
		two: "dodona/port",
		two + "\nmetadata: {labels: {dodona/port: admin}}":  "[admin]",
		two + "\nmetadata: {labels: {dodona/port: '80'}}":   "[web]",
		"spec: {ports: [{name: https}]}":                    "plaintext",
		"spec: {ports: [{name: https, appProtocol: http}]}": "[https]",
		"spec: {ports: [{appProtocol: redis}]}":             "plaintext",
		"spec: {clusterIP: None}":                           "headless",
		"spec: {sessionAffinity: ClientIP}":                 "sessionAffinity",
		"spec: {externalTrafficPolicy: Local}":              "Local",
	} {
		ports, err := joinablePorts(service(t, text))
		var names []string
		for _, p := range ports {
			names = append(names, p.Name)
		}
		if got := fmt.Sprint(names, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestMembership(t *testing.T) {
	var active, standby membership
	var existing []*discoveryv1.EndpointSlice
	var latest Status // of the active replica
	now, services := time.Unix(1_000_000, 0), []*corev1.Service{service(t, "spec: {ports: [{port: 80}]}")}
	proxies := []proxy{{pod: new(corev1.Pod)}, {pod: new(corev1.Pod)}}
	proxies[0].pod.Name, proxies[1].pod.Name = "a", "b"
	run := func(what string, seconds, want int, replicas ...*membership) {
		t.Helper()
		for range seconds {
			now = now.Add(time.Second)
			for _, m := range replicas {
				add, remove, status := m.decide(Target{Services: services, Running: m == &active}, proxies, slices.Clone(existing), now)
				if m == &active {
					latest = status
				}
				existing = append(slices.DeleteFunc(existing, func(s *discoveryv1.EndpointSlice) bool { return slices.Contains(remove, s) }), add...)
			}
		}
		if len(existing) != want {
			t.Fatalf("%s: got %d slices, want %d", what, len(existing), want)
		}
	}
	expectIdle := func(want bool) {
		t.Helper()
		if latest.Idle != want {
			t.Errorf("got %+v, want Idle = %t", latest, want)
		}
	}
	run("a standby adds nothing", 5, 0, &standby)
	run("the first seconds", 15, 2, &active, &standby)
	expectIdle(false)
	run("the first minute", 40, 2, &active, &standby)
	expectIdle(true)
	run("no request", 10, 0, &active, &standby)
	run("the pause", 220, 0, &active, &standby)
	expectIdle(true)
	run("another attempt", 30, 2, &active, &standby)
	proxies[0].Used = true
	run("a request", 1, 2, &active, &standby)
	proxies[0].Used = false
	run("a quiet service", 120, 2, &active, &standby)
	expectIdle(false)
	proxies[1].Problem = "dead"
	run("a standby removes", 1, 1, &standby)
	proxies[1].Problem = ""
	run("a recent problem", 5, 1, &active, &standby)
	run("a recovery", 6, 2, &active, &standby)
	services = nil
	run("the verdict", 1, 0, &standby)
}
