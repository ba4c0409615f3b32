package render

import (
	"fmt"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func mtlsState(e *donav1.Endpoint, connections *donav1.ConnectionStatus) string {
	switch {
	case connections.GetTcp() && e.GetVariant() == "": // a primary of which only the ID is known
		return "-"
	case !e.GetMtls():
		return "no"
	case connections.GetExposedAddresses()[e.GetId()] != "":
		return "yes, but exposed"
	}
	return "yes"
}

// connectionPolicy shows whether a service accepts plaintext, its open paths, and the primaries of a TCP service.
func connectionPolicy(reply *donav1.StatusReply, line func(name, value string) string) []string {
	out, command := tcpPolicy(reply, line), "dona policy set "+Clean(reply.GetConfig().GetService())+" --plaintext=false"
	policy := reply.GetPolicy()
	if paths := policy.GetOpenPaths(); len(paths) > 0 && !reply.GetConnections().GetTcp() {
		out = append(out, line("open paths", Clean(strings.Join(paths, ", "))+" (anyone may read them from the ports of --mtls)"))
	}
	switch decided := policy != nil && policy.Plaintext != nil; {
	case decided && !policy.GetPlaintext():
		return append(out, line("plaintext", "forbidden, so mTLS is required"))
	case reply.GetConnections().GetTcp(): // its mTLS ports never accept it
		return append(out, line("plaintext", "endpoints without mTLS may serve; to require mTLS: "+command))
	case decided:
		return append(out, line("plaintext", "accepted from anyone, also on mTLS ports; to forbid it: "+command))
	case reply.GetConnections().GetPlaintextAccepted():
		return append(out, line("plaintext", "refused on mTLS ports, but endpoints without mTLS may serve; to require mTLS: "+command))
	}
	return out
}

// plaintextCallers lists who would be rejected if plaintext were forbidden.
func (s Style) plaintextCallers(connections *donav1.ConnectionStatus) []string {
	if !connections.GetPlaintextAccepted() || connections.GetTcp() {
		return nil
	}
	callers := connections.GetPlaintextCallers()
	if len(callers) == 0 && !connections.GetPortsAcceptPlaintext() {
		return nil
	}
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
