package discovery

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"
)

// Labels of a Service, which Kubernetes copies to its EndpointSlices.
const (
	ServiceLabel = "dodona/service"
	PortLabel    = "dodona/port"
)

// slice is the relevant part of an EndpointSlice.
type slice struct {
	service string
	members map[string]member // by pod UID
	problem string
}

// member is a pod's entry in one slice.
type member struct {
	namespace, pod string
	node, zone     string
	ip             netip.Addr
	port           uint16 // 0 if ambiguous
	state          state
}

// If slices disagree about a pod, the lowest state applies.
type state int

const (
	stopped     state = iota // terminating and no longer serving
	terminating              // but still serving
	ready
	notReady
)

func readSlice(s *discoveryv1.EndpointSlice, bindings Bindings) slice {
	out := slice{service: s.Labels[ServiceLabel], members: make(map[string]member, len(s.Endpoints))}
	report := func(problem string) {
		out.problem = fmt.Sprintf("Service %s/%s: %s", s.Namespace, cmp.Or(s.Labels[discoveryv1.LabelServiceName], s.Name), problem)
	}
	if !bindings.Has(s.Namespace, out.service) {
		report(fmt.Sprintf("skipped, because service %q is not bound to this namespace; add it to the chart's services or to --bind", out.service))
		return out
	}
	port, err := selectPort(s)
	if err != nil && len(s.Endpoints) > 0 { // an empty slice has no ports
		report("new pods are skipped: " + err.Error())
	}
	for _, e := range s.Endpoints {
		var ip netip.Addr
		if len(e.Addresses) > 0 {
			ip, _ = netip.ParseAddr(e.Addresses[0])
		}
		if !ip.IsValid() || e.TargetRef == nil || e.TargetRef.Kind != "Pod" || e.TargetRef.UID == "" {
			report("endpoints other than pod IP addresses are skipped")
			continue
		}
		out.members[string(e.TargetRef.UID)] = member{
			namespace: s.Namespace, pod: e.TargetRef.Name, node: ptr.Deref(e.NodeName, ""), zone: ptr.Deref(e.Zone, ""),
			ip: ip, port: port, state: stateOf(e.Conditions),
		}
	}
	return out
}

func selectPort(s *discoveryv1.EndpointSlice) (uint16, error) {
	want := s.Labels[PortLabel]
	var selected uint16
	for _, p := range s.Ports {
		if p.Port == nil || ptr.Deref(p.Protocol, corev1.ProtocolTCP) != corev1.ProtocolTCP {
			continue
		}
		if want != "" && want != ptr.Deref(p.Name, "") && want != strconv.Itoa(int(*p.Port)) {
			continue
		}
		if selected != 0 && selected != uint16(*p.Port) {
			return 0, errors.New("it has several TCP ports; name one in the label " + PortLabel)
		}
		selected = uint16(*p.Port)
	}
	switch {
	case selected != 0:
		return selected, nil
	case want != "":
		return 0, fmt.Errorf("no TCP port has the name or target port %q", want)
	}
	return 0, errors.New("it has no TCP port")
}

// stateOf prefers serving to ready, which publishNotReadyAddresses forces to true.
func stateOf(c discoveryv1.EndpointConditions) state {
	switch {
	case ptr.Deref(c.Terminating, false) && ptr.Deref(c.Serving, true):
		return terminating
	case ptr.Deref(c.Terminating, false):
		return stopped
	case ptr.Deref(cmp.Or(c.Serving, c.Ready), true):
		return ready
	}
	return notReady
}
