package render

import (
	"fmt"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func mtlsState(e *donav1.Endpoint, connections *donav1.ConnectionStatus) string {
	switch {
	case !e.GetMtls():
		return "no"
	case connections.GetExposedAddresses()[e.GetId()] != "":
		return "yes, but exposed"
	}
	return "yes"
}

// connectionPolicy shows whether a service accepts plaintext, and the primaries of a TCP service.
func connectionPolicy(reply *donav1.StatusReply, line func(name, value string) string) (out []string) {
	connections, service := reply.GetConnections(), Clean(reply.GetConfig().GetService())
	switch policy := reply.GetPolicy(); {
	case policy == nil || policy.Plaintext == nil:
	case !policy.GetPlaintext():
		out = append(out, line("plaintext", "forbidden"))
	case connections.GetTcp(): // its mTLS ports never accept it
		out = append(out, line("plaintext", "endpoints without mTLS may serve; to forbid that: dona policy set "+service+" --plaintext=false"))
	default:
		out = append(out, line("plaintext", "accepted; to forbid it: dona policy set "+service+" --plaintext=false"))
	}
	primaries := connections.GetPrimaries()
	for _, primary := range primaries {
		text := orDefault(primary.GetEndpointId(), "none")
		if primary.GetEndpointId() != "" && primary.GetProblem() != "" {
			text += " (unavailable)"
		}
		if boundary := primary.GetBoundary(); boundary != "" {
			text += " for callers in boundary " + Clean(boundary)
		} else if len(primaries) > 1 {
			text += " for callers outside every boundary"
		}
		out = append(out, line("primary", text))
	}
	if waiting := connections.GetWaitingEndpoints(); len(waiting) > 0 {
		id := "ENDPOINT"
		if len(waiting) == 1 {
			id = Clean(waiting[0])
		}
		out = append(out, line("waiting", fmt.Sprintf("%s; to switch: dona policy set %s --primary %s", list(waiting, ""), service, id)))
	}
	return out
}

// plaintextCallers lists who would be rejected if plaintext were forbidden.
func (s Style) plaintextCallers(connections *donav1.ConnectionStatus) []string {
	if !connections.GetPlaintextAccepted() || connections.GetTcp() {
		return nil
	}
	callers := connections.GetPlaintextCallers()
	if len(callers) == 0 {
		return []string{"no endpoint with mTLS has reported a plaintext caller in the last day"}
	}
	t := &table{}
	t.add("PLAINTEXT CALLER", "SERVICES AT THIS ADDRESS", "LAST SEEN")
	for _, caller := range callers[:min(len(callers), endpointLines)] {
		t.add(Clean(caller.GetAddress()), list(caller.GetServices(), "-"), time.UnixMilli(caller.GetLastSeenUnixMs()).UTC().Format("2006-01-02 15:04 UTC"))
	}
	lines := t.lines(s)
	if more := len(callers) - endpointLines; more > 0 {
		lines = append(lines, s.Dim(fmt.Sprintf("and %d more (use --json to list all)", more)))
	}
	if connections.GetMorePlaintextCallers() {
		lines = append(lines, s.Dim("there were more callers than the hosts keep"))
	}
	return lines
}
