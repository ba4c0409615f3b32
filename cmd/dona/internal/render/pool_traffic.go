package render

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const maxNameWidth = 60 // of a site or client in a terminal

// PoolTraffic renders the totals of a proxy pool.
func (s Style) PoolTraffic(req *controlplanev1.GetTrafficRequest, r *controlplanev1.GetTrafficResponse) []string {
	window, total := "last hour", r.GetTotal()
	if req.GetWindow() == controlplanev1.GetTrafficRequest_WINDOW_DAY {
		window = "last day"
	}
	requests := total.GetRequests()
	lines := []string{
		fmt.Sprintf("%s: %s, %s, %s, %s sent, %s received", s.Bold("In the "+window), count(int(requests), "request"),
			count(int(total.GetRefusedAttempts()), "refused attempt"),
			count(int(total.GetBans()), "ban"), byteCount(total.GetBytesUp()), byteCount(total.GetBytesDown())),
		fmt.Sprintf("  Requests: %s rejected as the client's mistake, %s refused by the site, %s failed in the pool",
			share(total.GetRejectedRequests(), requests), share(total.GetRefusedRequests(), requests), share(total.GetFailedRequests(), requests)),
	}
	if n := r.GetDroppedOutcomes(); n > 0 {
		lines = append(lines, s.Warn("warning")+fmt.Sprintf(" up to %s may be missing, because their reports were dropped", count(int(n), "request")))
	}
	if n := r.GetIncompleteRequests(); n > 0 {
		lines = append(lines, s.Warn("warning")+fmt.Sprintf(" %s came from gateways that report no clients, bytes or failed requests", count(int(n), "request")))
	}
	if len(r.GetUpstreams())+len(r.GetRefusals()) == 0 {
		return append(lines, "No gateway has reported a request. A tunnel is counted when it closes.")
	}
	section := func(title string, body []string) { lines = append(append(lines, "", s.Bold(title)), body...) }
	section("Which site refuses which proxies", s.refusals(r))
	if req.GetSite() == "" {
		section("Which upstream (vendor) fails", s.upstreamTraffic(r.GetUpstreams()))
		section("Who uses the traffic", s.clientTraffic(r.GetClients()))
	}
	section("Where it goes", s.siteTraffic(r.GetSites()))
	rows := slices.Concat(r.GetUpstreams(), r.GetSites(), r.GetClients())
	if slices.ContainsFunc(rows, (*controlplanev1.TrafficRow).GetApproximate) ||
		slices.ContainsFunc(r.GetRefusals(), (*controlplanev1.SiteRefusal).GetApproximate) {
		lines = append(lines, "", s.Dim("+ at least: the hosts keep only the heaviest rows of each minute"))
	}
	return lines
}

func (s Style) refusals(r *controlplanev1.GetTrafficResponse) []string {
	refusals := r.GetRefusals()
	if len(refusals) == 0 {
		return []string{"  none seen (gateways cannot see the responses inside HTTPS tunnels)"}
	}
	t := &table{indent: "  ", right: columns(3)}
	t.paint = func(row, col int) string {
		if col == 5 && refusals[row-1].GetBan() != nil {
			return yellow
		}
		return ""
	}
	t.add("SITE", "PROXY", "UPSTREAM", "ATTEMPTS", "REASON", "BANNED UNTIL", "ID")
	for _, x := range refusals {
		until := Clean(strings.Join(append([]string{stamp(x.GetBan().GetUntil())}, banScope(x.GetBan())...), ", "))
		t.add(s.shortName(x.GetSite()), Clean(cmp.Or(x.GetAddress(), x.GetProxyId())), dash(x.GetUpstream()),
			atLeast(x.GetFailedAttempts(), x.GetApproximate()), Clean(x.GetReason()), until, Clean(x.GetProxyId()))
	}
	lines := t.lines(s)
	if n := r.GetMoreRefusals(); n > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more; use --site or --limit", n))
	}
	return lines
}

func (s Style) upstreamTraffic(rows []*controlplanev1.TrafficRow) []string {
	return s.trafficTable(rows, []string{"UPSTREAM", "ATTEMPTS", "REFUSED", "FAILED", "BANS", "LATENCY"}, func(r *controlplanev1.TrafficRow) []string {
		c := r.GetCounts()
		return []string{
			strconv.FormatUint(c.GetAttempts(), 10), share(c.GetRefusedAttempts(), c.GetAttempts()), share(c.GetFailedAttempts(), c.GetAttempts()),
			strconv.FormatUint(c.GetBans(), 10), meanLatency(c),
		}
	})
}

func (s Style) clientTraffic(rows []*controlplanev1.TrafficRow) []string {
	return s.trafficTable(rows, []string{"CLIENT", "REJECTED", "REFUSED", "FAILED"}, func(r *controlplanev1.TrafficRow) []string {
		return unserved(r.GetCounts())
	})
}

func (s Style) siteTraffic(rows []*controlplanev1.TrafficRow) []string {
	if len(rows) == 0 {
		return []string{"  no requests were counted for this site"}
	}
	return s.trafficTable(rows, []string{"SITE", "REJECTED", "REFUSED", "FAILED", "BANNED NOW", "LATENCY"}, func(r *controlplanev1.TrafficRow) []string {
		c, banned := r.GetCounts(), "-"
		if n := r.GetBannedProxies(); n > 0 {
			banned = fmt.Sprint(n)
		}
		return append(unserved(c), banned, meanLatency(c))
	})
}

// unserved returns the cells of the rejected, refused and failed requests.
func unserved(c *controlplanev1.TrafficCounts) []string {
	requests := c.GetRequests()
	return []string{share(c.GetRejectedRequests(), requests), share(c.GetRefusedRequests(), requests), share(c.GetFailedRequests(), requests)}
}

// trafficTable has the name and the requests, then the cells of the other headings, then the bytes.
func (s Style) trafficTable(rows []*controlplanev1.TrafficRow, headings []string, cells func(*controlplanev1.TrafficRow) []string) []string {
	t := &table{indent: "  ", right: columns(1, 2, 3, 4, 5, 6, 7, 8)}
	t.add(slices.Concat([]string{headings[0], "REQUESTS"}, headings[1:], []string{"SENT", "RECEIVED"})...)
	for _, r := range rows {
		c := r.GetCounts()
		first := []string{s.shortName(r.GetName()), atLeast(c.GetRequests(), r.GetApproximate())}
		t.add(slices.Concat(first, cells(r), []string{byteCount(c.GetBytesUp()), byteCount(c.GetBytesDown())})...)
	}
	return t.lines(s)
}

// shortName keeps the end of a long name, which identifies a site. A pipe gets all of it.
func (s Style) shortName(name string) string {
	runes := []rune(Clean(name))
	if s.Width == 0 || len(runes) <= maxNameWidth {
		return string(runes)
	}
	return "…" + string(runes[len(runes)-maxNameWidth+1:])
}

func atLeast(n uint64, approximate bool) string {
	if approximate {
		return fmt.Sprint(n, "+")
	}
	return fmt.Sprint(n)
}

func share(part, whole uint64) string {
	if part == 0 || whole == 0 {
		return fmt.Sprint(part)
	}
	return fmt.Sprintf("%d (%.1f%%)", part, 100*float64(part)/float64(whole))
}

func meanLatency(c *controlplanev1.TrafficCounts) string {
	if c.GetLatencyCount() == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f ms", float64(c.GetLatencyMs())/float64(c.GetLatencyCount()))
}

func byteCount(n uint64) string {
	if n < 1000 {
		return fmt.Sprint(n, " B")
	}
	size, units := float64(n)/1000, []string{"kB", "MB", "GB", "TB", "PB"}
	for size >= 999.95 && len(units) > 1 {
		size, units = size/1000, units[1:]
	}
	return fmt.Sprintf("%.1f %s", size, units[0])
}
