package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const listedAvoidances = 3

// withAvoidances adds to a proxy's error why, where and until when gateways avoid it.
func withAvoidances(problem string, avoided []*controlplanev1.Avoidance) string {
	var parts []string
	if problem != "" {
		parts = append(parts, problem)
	}
	for _, a := range avoided[:min(len(avoided), listedAvoidances)] {
		parts = append(parts, Clean(avoidance(a)))
	}
	if more := len(avoided) - listedAvoidances; more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more (see --json)", more))
	}
	return strings.Join(parts, "; ")
}

func avoidance(a *controlplanev1.Avoidance) string {
	switch a.GetKind() {
	case controlplanev1.Avoidance_KIND_BAN:
		return fmt.Sprintf("banned by %s until %s (%s)", a.GetSite(), stamp(a.GetUntil()), strings.Join(append([]string{a.GetReason()}, banScope(a)...), ", "))
	case controlplanev1.Avoidance_KIND_URL_CHECK:
		if a.GetSite() != "" {
			return "until it passes " + a.GetUrl()
		}
		return fmt.Sprintf("routing %s checks %s", a.GetRouting(), a.GetUrl())
	}
	return fmt.Sprintf("ejected until %s (%s)", stamp(a.GetUntil()), a.GetReason())
}

// banScope describes how a ban differs from one that all clients observe for one site.
func banScope(a *controlplanev1.Avoidance) (notes []string) {
	if a.GetWholeRouting() {
		notes = append(notes, "for all of routing "+a.GetRouting())
	}
	if a.GetClient() != "" {
		notes = append(notes, "only for client "+a.GetClient())
	}
	return notes
}

// bannedLines names the sites that ban an upstream's available proxies.
func bannedLines(u *controlplanev1.UpstreamAvailability) []string {
	if u.GetBanned() == 0 {
		return nil
	}
	bySite := u.GetBannedBySite()
	sites := slices.SortedFunc(maps.Keys(bySite), func(a, b string) int { return cmp.Or(cmp.Compare(bySite[b], bySite[a]), cmp.Compare(a, b)) })
	for i, site := range sites {
		sites[i] = fmt.Sprintf("%d by %s", bySite[site], site)
	}
	return []string{Clean(fmt.Sprintf("%s: %d banned (%s); see dona pool traffic", u.GetUpstream(), u.GetBanned(), strings.Join(sites, ", ")))}
}
