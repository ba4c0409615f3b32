package join

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

const (
	joinedLabel = "dodona/joined" // the Dodona service. Discovery ignores a slice without its own label.
	proxyKey    = "dodona/proxy"  // an annotation with the pod's name
	ownerPrefix = "dodona-join-"
)

// joinablePorts returns the ports of a Service that lead to the port that Dodona routes.
func joinablePorts(s *corev1.Service) (ports []corev1.ServicePort, err error) {
	switch {
	case s.Spec.ClusterIP == corev1.ClusterIPNone:
		return nil, errors.New("it is headless, so callers would use the application's port on the proxies")
	case s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP:
		return nil, errors.New("they would not keep its sessionAffinity")
	case s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal,
		ptr.Deref(s.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal:
		return nil, errors.New("they would not keep its traffic policy Local")
	}
	want, targets := s.Labels[discovery.PortLabel], map[string]bool{}
	for _, p := range s.Spec.Ports {
		if p.Protocol != corev1.ProtocolTCP || want != "" && want != p.Name && want != p.TargetPort.String() {
			continue
		}
		if targets[p.TargetPort.String()] = true; plainHTTP(p) {
			ports = append(ports, p)
		}
	}
	switch {
	case len(targets) != 1:
		return nil, errors.New("name one of its TCP ports in the label " + discovery.PortLabel)
	case len(ports) == 0:
		return nil, errors.New("its port does not seem to use plaintext HTTP or gRPC; if it does, set appProtocol: http")
	}
	return ports, nil
}

func plainHTTP(p corev1.ServicePort) bool {
	if p.AppProtocol != nil {
		protocol := strings.TrimPrefix(strings.ToLower(*p.AppProtocol), "kubernetes.io/")
		return slices.Contains([]string{"http", "http2", "h2c", "grpc", "ws"}, protocol)
	}
	secureName := strings.HasPrefix(p.Name, "https") || strings.HasPrefix(p.Name, "tls")
	return !secureName && p.Port != 443 && !slices.Contains([]string{"443", "8443", "https"}, p.TargetPort.String())
}

// newSlice derives the name from the content, so a slice is never updated. The endpoint has no
// targetRef, because the pod is in another namespace.
func newSlice(name string, service *corev1.Service, ports []corev1.ServicePort, p proxy) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{
		AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{p.pod.Status.PodIP}, NodeName: &p.pod.Spec.NodeName,
			Conditions: discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)},
		}},
	}
	if strings.Contains(p.pod.Status.PodIP, ":") {
		s.AddressType = discoveryv1.AddressTypeIPv6
	}
	for _, port := range ports {
		s.Ports = append(s.Ports, discoveryv1.EndpointPort{Name: &port.Name, Protocol: &port.Protocol, AppProtocol: port.AppProtocol, Port: &p.Port})
	}
	s.Namespace, s.Annotations = service.Namespace, map[string]string{proxyKey: p.pod.Name}
	s.Labels = map[string]string{discoveryv1.LabelServiceName: service.Name, discoveryv1.LabelManagedBy: "dona-kube", joinedLabel: name}
	s.Name = fmt.Sprintf("%s-dodona-%.5x", service.Name, sha256.Sum256([]byte(s.String())))
	return s
}
