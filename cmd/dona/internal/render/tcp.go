package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// primaryCondition is one word for a primary that is not known to be available, and otherwise empty.
func primaryCondition(p *donav1.Primary) string {
	switch state := p.GetState(); {
	case state == donav1.Primary_STATE_DOWN:
		return "down"
	case state > donav1.Primary_STATE_DOWN:
		return "silent"
	case p.GetEndpointId() != "" && p.GetProblem() != "": // from a host of the previous release
		return "unavailable"
	}
	return ""
}

func primaryName(p *donav1.Primary) string {
	if condition := primaryCondition(p); condition != "" {
		return Clean(p.GetEndpointId()) + " (" + condition + ")"
	}
	return orDefault(p.GetEndpointId(), "none")
}

// primaryWithID returns nil if the endpoint is no caller's primary.
func primaryWithID(connections *donav1.ConnectionStatus, id string) *donav1.Primary {
	for _, p := range connections.GetPrimaries() {
		if p.GetEndpointId() == id {
			return p
		}
	}
	return nil
}

// withAbsentPrimaries adds the primaries that are in no list of a status.
func withAbsentPrimaries(endpoints []*donav1.Endpoint, connections *donav1.ConnectionStatus) []*donav1.Endpoint {
	for _, p := range connections.GetPrimaries() {
		isListed := slices.ContainsFunc(endpoints, func(e *donav1.Endpoint) bool { return e.GetId() == p.GetEndpointId() })
		if p.GetEndpoint() != nil && !isListed {
			endpoints = append(endpoints, p.GetEndpoint())
		}
	}
	return endpoints
}

// standbys returns the endpoints that get no connections: those registered as replicas, and the others.
func standbys(connections *donav1.ConnectionStatus) (replicas, waiting []string) {
	isReplica := func(id string) bool { return slices.Contains(connections.GetReplicas(), id) }
	isPrimary := func(id string) bool { return primaryWithID(connections, id) != nil }
	return slices.DeleteFunc(slices.Clone(connections.GetReplicas()), isPrimary), slices.DeleteFunc(slices.Clone(connections.GetWaitingEndpoints()), isReplica)
}

// tcpPolicy shows which endpoints the callers of a TCP service use.
func tcpPolicy(reply *donav1.StatusReply, line func(name, value string) string) (out []string) {
	connections, service := reply.GetConnections(), Clean(reply.GetConfig().GetService())
	byProbe := reply.GetPolicy().GetPrimaryByProbe()
	switch {
	case !connections.GetTcp():
		return nil
	case connections.GetBalanced():
		out = append(out, line("protocol", "TCP, balanced over its endpoints"))
	case byProbe:
		out = append(out, line("protocol", "TCP, to the endpoint that passes the probe"))
	default:
		out = append(out, line("protocol", "TCP, to the primary"))
	}
	primaries := connections.GetPrimaries()
	for _, primary := range primaries {
		text := primaryName(primary)
		if boundary := primary.GetBoundary(); boundary != "" {
			text += " for callers in boundary " + Clean(boundary)
		} else if len(primaries) > 1 {
			text += " for callers outside every boundary"
		}
		out = append(out, line("primary", text))
	}
	add := func(name string, ids []string) {
		text, id := list(ids, ""), "ENDPOINT"
		if len(ids) == 1 {
			id = text
		}
		if !byProbe && !connections.GetBalanced() {
			text += fmt.Sprintf("; to switch: dona policy set %s --primary %s", service, id)
		}
		if len(ids) > 0 {
			out = append(out, line(name, text))
		}
	}
	replicas, waiting := standbys(connections)
	add("replicas", replicas)
	add("waiting", waiting)
	for _, text := range lastSwitch(connections.GetLastSwitch()) {
		out = append(out, line("switch", text))
	}
	return out
}

// lastSwitch says whether the former primaries are fenced, and who has not confirmed the switch.
func lastSwitch(last *donav1.PrimarySwitch) (texts []string) {
	for _, id := range last.GetFormer() {
		if !slices.ContainsFunc(last.GetUnfenced(), func(e *donav1.UnfencedEndpoint) bool { return e.GetId() == id }) {
			texts = append(texts, "the former primary "+Clean(id)+" is fenced")
		}
	}
	for _, former := range last.GetUnfenced() {
		texts = append(texts, fmt.Sprintf("the former primary %s is not fenced, because %s", Clean(former.GetId()), Clean(former.GetReason())))
	}
	if pending := last.GetPendingPrimaries(); len(pending) > 0 {
		texts = append(texts, "not confirmed by the new primary "+list(pending, ""))
	}
	if callers := last.GetUnconfirmedCallers(); len(callers) > 0 {
		text := "not confirmed by the callers " + list(callers, "")
		if more := last.GetMoreUnconfirmedCallers(); more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
		texts = append(texts, text)
	}
	return texts
}

// tcpOverview is the table of the TCP services, which is empty without any.
func (s Style) tcpOverview(all []*donav1.ServiceSummary) []string {
	t := &table{}
	t.add("TCP SERVICE", "PRIMARY", "REPLICAS", "MTLS", "SHARED WITH")
	for _, summary := range all {
		connections := summary.GetConnections()
		if !connections.GetTcp() {
			continue
		}
		mtls := "required"
		if connections.GetPlaintextAccepted() {
			mtls = "optional"
		}
		replicas, waiting := standbys(connections)
		for _, id := range waiting {
			replicas = append(replicas, id+" (waiting)")
		}
		t.add(Clean(summary.GetService()), primariesCell(connections), abridged(replicas, "-"), mtls, consumersCell(summary.GetShared()))
	}
	if len(t.rows) == 1 {
		return nil
	}
	return append([]string{""}, t.lines(s)...)
}

func primariesCell(connections *donav1.ConnectionStatus) string {
	if connections.GetBalanced() {
		return "none (balanced)"
	}
	var names []string
	for _, p := range connections.GetPrimaries() {
		if name := primaryName(p); p.GetEndpointId() != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	text := abridged(names, "none")
	if len(connections.GetPrimaryChecks()) > 0 {
		text += ", by probe"
	}
	return text
}

func consumersCell(shared *donav1.SharedService) string {
	if shared == nil || slices.Contains(shared.GetConsumers(), "*") {
		return everyWorkload(shared)
	}
	return abridged(shared.GetConsumers(), "nobody")
}

// abridged keeps a list within a table's cell.
func abridged(names []string, none string) string {
	const shown = 3
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", list(names[:shown], ""), len(names)-shown)
	}
	return cmp.Or(Clean(strings.Join(names, ", ")), none)
}
