package render

import (
	"fmt"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// unusedReasons explains the uses of healthy proxies that no gateway offers to requests.
var unusedReasons = []struct {
	use  controlplanev1.ProxyStatus_Use
	text string
}{
	{controlplanev1.ProxyStatus_USE_UPSTREAM_DISABLED, "in a disabled upstream"},
	{controlplanev1.ProxyStatus_USE_NO_ROUTING, "in no enabled routing"},
	{controlplanev1.ProxyStatus_USE_NO_GATEWAY, "without a running gateway"},
}

// unusedReason is empty unless the use is in unusedReasons.
func unusedReason(use controlplanev1.ProxyStatus_Use) string {
	for _, reason := range unusedReasons {
		if reason.use == use {
			return reason.text
		}
	}
	return ""
}

// unusedProxies counts the proxies with a use in unusedReasons, and describes each reason.
func unusedProxies(counts *controlplanev1.ProxyCounts) (total uint32, phrases []string) {
	for _, reason := range unusedReasons {
		if n := counts.GetByUse()[strings.TrimPrefix(reason.use.String(), "USE_")]; n > 0 {
			total += n
			phrases = append(phrases, fmt.Sprintf("%d %s", n, reason.text))
		}
	}
	return total, phrases
}

// availableProxies describes the host's counts. It is empty if the host has sent none.
func availableProxies(counts *controlplanev1.ProxyCounts) (parts []string) {
	if counts == nil {
		return nil
	}
	parts = append(parts, fmt.Sprintf("%d of %d proxies available", counts.GetAvailable(), counts.GetTotal()))
	if n := counts.GetAvailableBanned(); n > 0 {
		parts = append(parts, fmt.Sprintf("%d of them banned at a site", n))
	}
	if n := counts.GetByUse()["UNASSIGNED"]; n > 0 {
		parts = append(parts, fmt.Sprintf("%d healthy but assigned to no gateway", n))
	}
	_, unused := unusedProxies(counts)
	return append(parts, unused...)
}
