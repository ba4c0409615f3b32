package render

import (
	"strings"
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestPoolTrafficKeepsNamesAsTextAndReportsGaps(t *testing.T) {
	name := "a\x1b[2J\nb"
	rows := []*controlplanev1.TrafficRow{
		{Name: name, Counts: &controlplanev1.TrafficCounts{Requests: 8, RejectedRequests: 1, RefusedRequests: 4, RefusedAttempts: 5, FailedRequests: 2, BytesDown: 999_999}, Approximate: true},
		{Name: strings.Repeat("x", 240) + ".example"},
	}
	ban := &controlplanev1.Avoidance{Kind: controlplanev1.Avoidance_KIND_BAN, Site: name, Client: name}
	s := Style{Width: 100}
	lines := s.PoolTraffic(nil, &controlplanev1.GetTrafficResponse{
		Total: rows[0].Counts, Upstreams: rows[:1], Sites: rows, Clients: rows, DroppedOutcomes: 7, IncompleteRequests: 3,
		Refusals: []*controlplanev1.SiteRefusal{{Site: name, Ban: ban}},
	})
	lines = append(lines, withAvoidances("", []*controlplanev1.Avoidance{ban}))
	lines = append(lines, bannedLines(&controlplanev1.UpstreamAvailability{Banned: 1, BannedBySite: map[string]uint32{name: 1}})...)
	for _, line := range lines {
		if strings.ContainsAny(line, "\x1b\n") || len(line) > 170 {
			t.Errorf("got %q", line)
		}
	}
	text := strings.Join(lines, "\n")
	for _, want := range []string{
		"1 (12.5%) rejected as the client's mistake, 4 (50.0%) refused by the site, 2 (25.0%) failed in the pool",
		"8 requests, 5 refused attempts", "up to 7 requests may be missing", "3 requests came from gateways", "8+  1 (12.5%)  4 (50.0%)  2 (25.0%)", "1.0 MB", "xx.example", "+ at least",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing from\n%s", want, text)
		}
	}
}

// A vendor's proxies may differ only in their logins.
func TestPoolTrafficDistinguishesProxiesWithOneAddress(t *testing.T) {
	r := &controlplanev1.GetTrafficResponse{}
	for _, id := range []string{"px-first", "px-second"} {
		r.Refusals = append(r.Refusals, &controlplanev1.SiteRefusal{Site: "shop.example", Address: "vendor.example:8080", ProxyId: id})
	}
	text := strings.Join(Style{}.refusals(r), "\n")
	if !strings.Contains(text, "px-first") || !strings.Contains(text, "px-second") {
		t.Errorf("got\n%s", text)
	}
}
