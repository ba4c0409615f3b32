package render

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

// failoverPolicy shows what the probe has found, if the primary follows it.
func failoverPolicy(reply *donav1.StatusReply, line func(name, value string) string) []string {
	if !reply.GetPolicy().GetPrimaryByProbe() {
		return nil
	}
	var passing, others []string
	for _, check := range reply.GetConnections().GetPrimaryChecks() {
		if check.GetPasses() {
			passing = append(passing, check.GetEndpointId())
		} else {
			others = append(others, line("", Clean(check.GetEndpointId())+" does not pass: "+Clean(check.GetReason())))
		}
	}
	return append([]string{line("failover", "follows the probe, which passes on "+list(passing, "no endpoint"))}, others...)
}
