package render

import (
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Proxies is the table of proxies.
func (s Style) Proxies(proxies []*controlplanev1.ProxyStatus) []string {
	t := &table{right: columns(5, 6)}
	t.paint = func(row, col int) string {
		if col != 3 {
			return ""
		}
		p := proxies[row-1]
		limited := len(p.GetAvoided()) > 0 || unusedReason(p.GetUse()) != ""
		if limited && p.GetState() == controlplanev1.ProxyStatus_STATE_AVAILABLE {
			return yellow
		}
		return proxyColor(p.GetState())
	}
	t.add("PROXY", "UPSTREAM", "ADDRESS", "STATE", "OWNER", "ACTIVE", "RESERVED", "EXPIRES", "EGRESS", "ERROR")
	for _, p := range proxies {
		x, problem := p.GetProxy(), Clean(p.GetLastError())
		if problem != "" && p.GetSourceLine() > 0 && p.GetState() != controlplanev1.ProxyStatus_STATE_EXPIRED {
			problem += fmt.Sprintf(" (line %d)", p.GetSourceLine())
		}
		if reason := unusedReason(p.GetUse()); reason != "" {
			problem = strings.TrimSuffix("not used: "+reason+"; "+problem, "; ")
		}
		problem = withAvoidances(problem, p.GetAvoided())
		t.add(Clean(x.GetProxyId()), Clean(x.GetUpstream()), Clean(proxyURL(x, nil)), ProxyState(p.GetState()), dash(p.GetOwnerWorkerId()),
			strconv.FormatUint(uint64(p.GetActive()), 10), strconv.FormatUint(uint64(p.GetReserved()), 10), stamp(x.GetExpiresAt()), dash(p.GetEgressIp()), problem)
	}
	return t.lines(s)
}

// ProxyState is the state's name as the documentation writes it.
func ProxyState(state controlplanev1.ProxyStatus_State) string {
	return strings.TrimPrefix(state.String(), "STATE_")
}

func proxyColor(state controlplanev1.ProxyStatus_State) string {
	switch state {
	case controlplanev1.ProxyStatus_STATE_AVAILABLE:
		return green
	case controlplanev1.ProxyStatus_STATE_UNHEALTHY:
		return red
	case controlplanev1.ProxyStatus_STATE_SUSPECT, controlplanev1.ProxyStatus_STATE_NEW:
		return yellow
	}
	return ""
}

// proxyURL spells a proxy as lists do, with credentials when there are some.
func proxyURL(p *controlplanev1.Proxy, c *controlplanev1.Credential) string {
	scheme := strings.ToLower(strings.TrimPrefix(p.GetProtocol().String(), "PROTOCOL_"))
	u := url.URL{Scheme: scheme, Host: net.JoinHostPort(p.GetHost(), strconv.FormatUint(uint64(p.GetPort()), 10))}
	if c.GetUsername() != "" {
		u.User = url.UserPassword(c.GetUsername(), c.GetPassword())
	}
	return u.String()
}

func stamp(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return when(t.GetSeconds())
}

// Workers is the table of workers. now is for how long their sessions last.
func (s Style) Workers(workers []*controlplanev1.WorkerStatus, now time.Time) []string {
	t := &table{right: columns(4, 5, 6)}
	t.paint = func(row, col int) string {
		w := workers[row-1]
		switch {
		case col != 3:
			return ""
		case w.GetFenced():
			return red
		case !w.GetConnected():
			return yellow
		}
		return green
	}
	t.add("WORKER", "INSTANCE", "ZONE", "STATE", "SNAPSHOT", "OWNED", "DRAINING", "SESSION")
	for _, w := range workers {
		state := "connected"
		switch {
		case w.GetFenced():
			state = "fenced" // it refused its last snapshot
		case !w.GetConnected():
			state = "away"
		}
		session := "ended"
		if left := w.GetSessionExpiresAt().AsTime().Sub(now); w.GetSessionExpiresAt() != nil && left > 0 {
			session = Seconds(left) + " left"
		}
		t.add(Clean(w.GetWorkerId()), Clean(w.GetInstanceId()), dash(w.GetZone()), state, strconv.FormatUint(w.GetAcknowledgedVersion(), 10),
			strconv.FormatUint(uint64(w.GetOwnedProxies()), 10), strconv.FormatUint(uint64(w.GetDrainingProxies()), 10), session)
	}
	return t.lines(s)
}

// poolStates are the columns of Availability.
var poolStates = []controlplanev1.ProxyStatus_State{
	controlplanev1.ProxyStatus_STATE_NEW, controlplanev1.ProxyStatus_STATE_AVAILABLE, controlplanev1.ProxyStatus_STATE_SUSPECT,
	controlplanev1.ProxyStatus_STATE_UNHEALTHY, controlplanev1.ProxyStatus_STATE_EXTRACTED,
}

// Availability is the table of upstreams.
func (s Style) Availability(upstreams []*controlplanev1.UpstreamAvailability) []string {
	t := &table{right: columns(2, 3, 4, 5, 6, 7)}
	t.paint = func(row, col int) string {
		u := upstreams[row-1]
		switch {
		case col != 1:
			return ""
		case u.GetBrake():
			return red
		case !u.GetEnabled():
			return yellow
		}
		return green
	}
	heading := []string{"UPSTREAM", "STATE"}
	for _, state := range poolStates {
		heading = append(heading, ProxyState(state))
	}
	t.add(append(heading, "UNOWNED")...)
	var sources []string
	for _, u := range upstreams {
		state := "enabled"
		if !u.GetEnabled() {
			state = "disabled"
		}
		if u.GetShared() {
			state += ", shared"
		}
		if n := u.GetByState()["DISABLED"]; n > 0 {
			state += fmt.Sprintf(", %d disabled", n)
		}
		for _, routing := range slices.Sorted(maps.Keys(u.GetExcluded())) {
			state += fmt.Sprintf(", %d excluded from %s", u.Excluded[routing], Clean(routing))
		}
		for _, site := range slices.Sorted(maps.Keys(u.GetDeniedBySite())) {
			state += fmt.Sprintf(", %d not used for %s", u.DeniedBySite[site], Clean(site))
		}
		unused, reasons := unusedProxies(u.GetCounts())
		if unused > 0 {
			sources = append(sources, Clean(u.GetUpstream())+": healthy but not available: "+strings.Join(reasons, ", "))
		}
		sources = append(sources, Source(u)...)
		sources = append(sources, bannedLines(u)...)
		for _, alarm := range u.GetAlarms() {
			sources = append(sources, Clean(u.GetUpstream()+": "+alarm))
		}
		if u.GetBrake() {
			state += ", mass-failure protection" // too many fail at once: nothing is demoted
		}
		row := []string{Clean(u.GetUpstream()), state}
		for _, state := range poolStates {
			n := u.GetByState()[ProxyState(state)]
			if state == controlplanev1.ProxyStatus_STATE_AVAILABLE {
				n -= min(n, unused)
			}
			row = append(row, strconv.FormatUint(uint64(n), 10))
		}
		t.add(append(row, strconv.FormatUint(uint64(u.GetUnownedAvailable()), 10))...)
	}
	return append(t.lines(s), sources...)
}

// Source describes the last read of an upstream's list and its problems.
func Source(u *controlplanev1.UpstreamAvailability) (lines []string) {
	name, source := Clean(u.GetUpstream()), u.GetSource()
	if source.GetReadAt() != nil {
		lines = append(lines, fmt.Sprintf("%s: %d accepted, %d rejected", name, source.GetAccepted(), source.GetRejected()))
	}
	lines = appendLayout(lines, source.GetLayout())
	for _, line := range source.GetRejectedLines() {
		lines = append(lines, "  "+Clean(line))
	}
	if more := int(source.GetRejected()) - len(source.GetRejectedLines()); more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", more))
	}
	for _, problem := range source.GetProblems() {
		lines = append(lines, name+": "+Clean(problem))
	}
	return lines
}

func appendLayout(lines []string, layout string) []string {
	if layout == "" {
		return lines
	}
	return append(lines, "  layout: "+Clean(layout))
}

// DrainLine says in one line how far a drain is.
func DrainLine(d *controlplanev1.DrainTicket) string {
	who := Clean(d.GetProxyId())
	switch worker := dash(d.GetWorkerId()); d.GetState() {
	case controlplanev1.DrainTicket_STATE_PENDING:
		return fmt.Sprintf("%s is draining from %s: PENDING, waiting for a snapshot without the proxy to be sent", who, worker)
	case controlplanev1.DrainTicket_STATE_BOUND:
		return fmt.Sprintf("%s is draining from %s: BOUND, waiting until snapshot %d is applied and the proxy is idle", who, worker, d.GetBarrierVersion())
	case controlplanev1.DrainTicket_STATE_FORCE_RELEASED:
		return fmt.Sprintf("%s is unassigned: FORCE_RELEASED, %s stopped responding", who, worker)
	}
	return fmt.Sprintf("%s is unassigned: %s", who, strings.TrimPrefix(d.GetState().String(), "STATE_"))
}

// Import says what an import did.
func Import(r *controlplanev1.ImportProxiesResponse) []string {
	lines := []string{fmt.Sprintf("%d added, %d refreshed, %d rejected", r.GetAdded(), r.GetRefreshed(), r.GetRejectedTotal())}
	lines = appendLayout(lines, r.GetLayout())
	for _, text := range r.GetRejected() {
		lines = append(lines, "  "+Clean(text))
	}
	if more := int(r.GetRejectedTotal()) - len(r.GetRejected()); more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", more))
	}
	return lines
}

// Extraction lists what was given, with its credentials: that is what it is for.
func (s Style) Extraction(r *controlplanev1.ExtractResponse) []string {
	t := &table{}
	heading := []string{"PROXY", "USABLE UNTIL", "EXPIRES", "ID"}
	if slices.ContainsFunc(r.GetProxies(), func(p *controlplanev1.ExtractedProxy) bool { return len(p.GetProxy().GetDeniedSites()) > 0 }) {
		heading = append(heading, "FAILS AT")
	}
	t.add(heading...)
	for _, p := range r.GetProxies() {
		x := p.GetProxy()
		row := []string{Clean(proxyURL(x, p.GetCredential())), stamp(x.GetUsableUntil()), stamp(x.GetExpiresAt()), Clean(x.GetProxyId()), dash(strings.Join(x.GetDeniedSites(), ", "))}
		t.add(row[:len(heading)]...)
	}
	said := "extraction " + Clean(r.GetExtractionId())
	if r.GetReplayed() {
		said += ", replayed"
	}
	if r.GetShortfall() > 0 {
		said += fmt.Sprintf(": %d fewer than requested; more are being drained from workers", r.GetShortfall())
	}
	return append(t.lines(s), said)
}
