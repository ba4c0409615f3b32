package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// endpointLines is how many endpoints a status names before it counts the rest.
const endpointLines = 20

// StatusLead is the summary that precedes Status on a terminal; it may be empty. The caller must
// not cut its lines.
func (s Style) StatusLead(reply *donav1.StatusReply) []string {
	if !s.Leads(reply.GetRollout()) {
		return nil
	}
	return append(s.Summary(reply.GetRollout()), "")
}

// Status shows the state of one service, except for what StatusLead covers.
func (s Style) Status(reply *donav1.StatusReply) []string {
	c := reply.GetConfig()
	out := []string{fmt.Sprintf("%s  version %d, %s, %s on this host", s.Bold(Clean(c.GetService())), c.GetVersion(),
		count(len(c.GetEndpoints()), "endpoint"), count(int(reply.GetWatchers().GetConnected()), "watcher"))}
	section := func(lines []string) {
		if len(lines) > 0 {
			out = append(append(out, ""), lines...)
		}
	}
	out = append(out, s.experience(reply)...)
	out = append(out, s.warnings(reply.GetRollout(), reply.GetWarnings())...)
	if reply.GetRollout() != nil {
		section(s.rolloutSection(RolloutOf(reply)))
	} else if names := s.quarantined(RolloutOf(reply)); names != "" {
		section([]string{"quarantined  " + names})
	}
	if d := reply.GetDeployments(); len(d) > 0 {
		section([]string{"deployment " + strings.TrimPrefix(DeploymentLine(c.GetService(), d[0]), Clean(c.GetService())+" ")})
	}
	if reply.GetTraffic().GetWorker() {
		section(s.workers(reply))
		section(s.Flags(c.GetFlags(), reply.GetExposures()))
		return out
	}
	section(s.variants(reply))
	section(s.endpoints(reply))
	section(s.plaintextCallers(reply.GetConnections()))
	section(s.lastResort(c.GetLastResort().GetEndpoints()))
	section(s.endpointErrors(reply.GetHealth().GetErrors()))
	section(s.health(reply.GetChecks()))
	section(s.Flags(c.GetFlags(), reply.GetExposures()))
	section(s.exposures(reply.GetExposures()))
	section(s.Policy(reply))
	if len(reply.GetIngresses()) > 0 {
		section(s.Ingresses(reply.GetIngresses()))
	}
	if reply.GetShared() != nil || reply.GetConnections() != nil {
		section(s.Shared(reply))
	}
	section(s.callers(reply.GetHealth().GetCallers()))
	section(s.watchers(c.GetVersion(), reply.GetWatchers()))
	if reply.GetAuditSequence() > 0 {
		section([]string{s.Dim(fmt.Sprintf("audit: %d entries, head %s", reply.GetAuditSequence(), Clean(reply.GetAuditHead())))})
	}
	return out
}

// watchers says how far the clients are that watch, and why some are not.
func (s Style) watchers(version uint64, w *donav1.WatcherSummary) []string {
	if w.GetConnected() == 0 {
		return nil
	}
	line := fmt.Sprintf("%-10s %d of %d on version %d", "watchers", w.GetOnCurrentVersion(), w.GetConnected(), version)
	if n := w.GetXdsClients(); n > 0 {
		line += fmt.Sprintf(", %d over xDS", n)
	}
	if len(w.GetRejected()) == 0 {
		return []string{line}
	}
	out := []string{line + ", " + s.Warn(fmt.Sprintf("%d rejected", max(int(w.GetRejectedClients()), len(w.GetRejected()))))}
	for _, a := range w.GetRejected() {
		out = append(out, fmt.Sprintf("%-10s version %d: %s", "", a.GetVersion(), Clean(a.GetRejectedReason())))
	}
	return out
}

// exposureLines is how many rows of exposures a status shows before it counts the
// rest.
const exposureLines = 20

// exposures shows what requests saw of the flags in the rolling window.
func (s Style) exposures(exposures []*donav1.ExposureCount) []string {
	if len(exposures) == 0 {
		return nil
	}
	t := &table{right: columns(3, 4)}
	t.add("EXPOSURES", "VARIANT", "REASON", "VERSION", "COUNT/60 s")
	for _, e := range exposures[:min(len(exposures), exposureLines)] {
		t.add(Clean(e.GetFlag()), dash(e.GetVariant()), strings.ToLower(strings.TrimPrefix(e.GetReason().String(), "REASON_")),
			strconv.FormatUint(e.GetConfigVersion(), 10), strconv.FormatUint(e.GetCount(), 10))
	}
	lines := t.lines(s)
	if more := len(exposures) - exposureLines; more > 0 {
		lines = append(lines, s.Dim(fmt.Sprintf("and %d more (use --json to list all)", more)))
	}
	return lines
}

// variants shows per variant the weight, the endpoints and the health of the
// rolling window.
func (s Style) variants(reply *donav1.StatusReply) []string {
	type row struct {
		endpoints int
		weight    string
		stats     *donav1.VariantStats
	}
	rows := map[string]*row{}
	get := func(variant string) *row {
		if rows[variant] == nil {
			rows[variant] = &row{weight: "-"}
		}
		return rows[variant]
	}
	c := reply.GetConfig()
	for _, e := range c.GetEndpoints() {
		get(e.GetVariant()).endpoints++
	}
	for _, w := range weightsInEffect(reply.GetTraffic(), c.GetWeights()) {
		get(w.GetVariant()).weight = weightPercent(w)
	}
	window := uint32(60)
	for _, v := range reply.GetStats() {
		get(v.GetVariant()).stats = v
		window = cmp.Or(v.GetWindowSeconds(), window)
	}
	if len(rows) == 0 {
		return nil
	}
	t := &table{right: columns(1, 2, 3, 4, 5, 6, 7)}
	t.add("VARIANT", "WEIGHT", "ENDPOINTS", fmt.Sprintf("REQUESTS/%d s", window), "ERRORS", "P50", "P95", "P99")
	var abandoned []string
	for _, variant := range sorted(rows) {
		r := rows[variant]
		t.add(Clean(variant), r.weight, strconv.Itoa(r.endpoints), strconv.FormatUint(r.stats.GetRequests(), 10),
			errorShare(r.stats), micros(r.stats.GetP50Us()), micros(r.stats.GetP95Us()), micros(r.stats.GetP99Us()))
		if n := r.stats.GetAbandoned(); n > 0 {
			abandoned = append(abandoned, fmt.Sprintf("%s: %d abandoned by the caller, not counted in REQUESTS", Clean(variant), n))
		}
	}
	return slices.Concat(t.lines(s), overriddenWeights(reply.GetTraffic(), c.GetWeights()), boundarySplits(reply.GetTraffic()), abandoned)
}

// Percent formats basis points (hundredths of a percent) without trailing zeros.
func Percent(points uint32) string { return fmt.Sprintf("%g %%", float64(points)/100) }

func weightPercent(w *donav1.VariantWeight) string {
	return Percent(cmp.Or(w.GetBasisPoints(), 100*w.GetWeight()))
}

func errorShare(v *donav1.VariantStats) string {
	if v.GetErrors() == 0 {
		return "0"
	}
	return fmt.Sprintf("%d (%.1f %%)", v.GetErrors(), 100*float64(v.GetErrors())/float64(max(v.GetRequests(), 1)))
}

func micros(us uint64) string {
	if us == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f ms", float64(us)/1000)
}

func (s Style) endpoints(reply *donav1.StatusReply) []string {
	connections, starting := reply.GetConnections(), reply.GetStartingEndpoints()
	endpoints := withAbsentPrimaries(slices.Concat(reply.GetConfig().GetEndpoints(), starting, connections.GetRefusedEndpoints()), connections)
	if len(endpoints) == 0 {
		return nil
	}
	t := &table{right: columns(5)}
	header := []string{"ENDPOINT", "ADDRESS", "VARIANT", "REGION", "ZONE", "LB WEIGHT"}
	showsMTLS := connections != nil || slices.ContainsFunc(endpoints, (*donav1.Endpoint).GetMtls)
	if showsMTLS {
		header = append(header, "MTLS")
	}
	t.add(header...)
	sortedEndpoints := slices.SortedFunc(slices.Values(endpoints), func(a, b *donav1.Endpoint) int {
		return cmp.Or(cmp.Compare(a.GetVariant(), b.GetVariant()), cmp.Compare(a.GetId(), b.GetId()))
	})
	weights := planWeights(reply.GetConfig())
	for i, e := range sortedEndpoints {
		if i >= endpointLines && primaryWithID(connections, e.GetId()) == nil {
			continue
		}
		weight, waits := weights[e.GetId()], slices.Contains(connections.GetWaitingEndpoints(), e.GetId())
		switch condition := primaryCondition(primaryWithID(connections, e.GetId())); {
		case condition != "":
			weight = "primary, " + condition
		case slices.Contains(starting, e):
			weight = "starting"
		case slices.Contains(connections.GetRefusedEndpoints(), e):
			weight = "excluded"
		case e.GetLbWeight() == 0:
			weight = "draining"
		case waits && slices.Contains(connections.GetReplicas(), e.GetId()):
			weight = "replica"
		case waits:
			weight = "waiting"
		case connections.GetTcp() && !connections.GetBalanced():
			weight = "primary"
		}
		row := []string{Clean(e.GetId()), dash(e.GetAddress()), dash(e.GetVariant()), dash(e.GetRegion()), dash(e.GetZone()), weight}
		if showsMTLS {
			row = append(row, mtlsState(e, connections))
		}
		t.add(row...)
	}
	lines := t.lines(s)
	if more := len(endpoints) - (len(t.rows) - 1); more > 0 {
		lines = append(lines, s.Dim(fmt.Sprintf("and %d more (use --json to list all)", more)))
	}
	if connections.GetTcp() && !connections.GetBalanced() {
		return lines
	}
	return append(lines, s.zoneWeightsNote(reply.GetConfig().GetPlan())...)
}

// lastResort lists the endpoints that serve only requests without an eligible endpoint.
func (s Style) lastResort(endpoints []*donav1.LastResortEndpoint) []string {
	if len(endpoints) == 0 {
		return nil
	}
	t := &table{}
	t.add("LAST RESORT", "ADDRESS", "VARIANT", "REGION", "STATE")
	for _, r := range endpoints[:min(len(endpoints), endpointLines)] {
		e := r.GetEndpoint()
		t.add(Clean(e.GetId()), Clean(e.GetAddress()), Clean(e.GetVariant()), dash(e.GetRegion()), strings.ToLower(strings.TrimPrefix(r.GetCause().String(), "CAUSE_")))
	}
	lines := t.lines(s)
	if more := len(endpoints) - endpointLines; more > 0 {
		lines = append(lines, s.Dim(fmt.Sprintf("and %d more (use --json to list all)", more)))
	}
	return lines
}

// Policy shows what an operator set for a service, and the plan in use.
func (s Style) Policy(reply *donav1.StatusReply) []string {
	p := reply.GetPolicy()
	residency := p.GetResidency()
	if residency == nil {
		residency = reply.GetConfig().GetResidency()
	}
	line := func(name, value string) string { return fmt.Sprintf("%-10s %s", name, value) }
	regions := "any region"
	if len(residency.GetAllowedRegions()) > 0 {
		regions = "only " + list(residency.GetAllowedRegions(), "")
	}
	if residency.GetRuleId() != "" {
		regions += " (rule " + Clean(residency.GetRuleId()) + ")"
	}
	out := []string{line("residency", regions)}
	if p.GetCrossBoundary() {
		out = append(out, line("boundary", "exempt: callers inside a boundary may use endpoints outside it"))
	} else if byRegion := reply.GetConfig().GetBoundaries().GetByRegion(); len(byRegion) > 0 {
		names := slices.Compact(slices.Sorted(maps.Values(byRegion)))
		names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
		out = append(out, line("boundary", "callers inside a boundary use only its endpoints: "+list(names, "")))
	}
	out = append(out, connectionPolicy(reply, line)...)
	tcp := reply.GetConnections().GetTcp()
	balanced := !tcp || reply.GetConnections().GetBalanced()
	if balanced {
		out = append(out, line("strategy", orDefault(p.GetStrategy(), "default")+config(p.GetStrategyConfig())))
	}
	if plan := reply.GetConfig().GetPlan(); balanced && (plan != nil || reply.GetPlanNote() != "") {
		text := "none yet"
		if plan != nil {
			text = strings.TrimPrefix(plan.GetAlgorithm().String(), "ALGORITHM_")
			if plan.GetStrategy() != "" {
				text += " by " + Clean(plan.GetStrategy())
			}
		}
		if note := reply.GetPlanNote(); note != "" && note != "accepted from "+plan.GetStrategy() {
			text += ": " + Clean(note)
		}
		out = append(out, line("plan", text))
	}
	if p.GetAuditPerBatch() {
		out = append(out, line("audit", "entries for each client report"))
	}
	if reporters := p.GetReporters(); len(reporters) > 0 {
		out = append(out, line("reporters", Clean(strings.Join(reporters, ", "))))
	}
	if ms := p.GetUpstreamTimeoutMs(); ms > 0 {
		out = append(out, line("timeout", fmt.Sprintf("dona proxy waits %gs for an endpoint", float64(ms)/1000)))
	}
	if p.GetLastResortDisabled() {
		out = append(out, line("fallback", "last-resort routing is off"))
	}
	if !tcp && p.GetHoldNewVariants() {
		text := "new variants get no traffic until a rollout, weight or flag selects them"
		if !p.GetLastResortDisabled() {
			text += ", except as a last resort"
		}
		out = append(out, line("variants", text))
	}
	out = append(out, line("probe", orDefault(p.GetProbe(), "none")+config(p.GetProbeConfig())))
	return append(out, failoverPolicy(reply, line)...)
}

func config(c *structpb.Struct) string {
	if len(c.GetFields()) == 0 {
		return ""
	}
	raw, err := protojson.Marshal(c)
	if err != nil {
		return ""
	}
	return "  " + Clean(strings.ReplaceAll(string(raw), `, "`, `,"`))
}

// Overview is the table of all services, and then that of the TCP services.
func (s Style) Overview(replies []*donav1.ServiceSummary) []string {
	t := &table{right: columns(1, 2, 3)}
	t.paint = func(row, col int) string {
		if r := replies[row-1].GetRollout(); col == 5 && r != nil {
			return stateColor(r.GetState())
		}
		return ""
	}
	t.add("SERVICE", "VERSION", "ENDPOINTS", "FLAGS", "WEIGHTS", "ROLLOUT")
	for _, r := range replies {
		c := r.GetStatus()
		weights := make([]string, 0, len(c.GetWeights()))
		for _, w := range weightsInEffect(r.GetTraffic(), c.GetWeights()) {
			weights = append(weights, Clean(w.GetVariant())+" "+weightPercent(w))
		}
		rollout := "-"
		if st := r.GetRollout(); st != nil {
			rollout = fmt.Sprintf("%s %s", Clean(st.GetCanaryVariant()), State(st.GetState()))
			if !Ended(st.GetState()) && st.GetState() != donav1.RolloutStatus_STATE_PENDING {
				rollout += atShare(st)
			}
		}
		t.add(Clean(r.GetService()), strconv.FormatUint(c.GetVersion(), 10), strconv.Itoa(int(c.GetEndpoints())),
			strconv.Itoa(int(c.GetFlags()-r.GetSegments())), orDefault(strings.Join(weights, ", "), "-"), rollout)
	}
	return append(t.lines(s), s.tcpOverview(replies)...)
}

func sorted[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

func dash(text string) string { return orDefault(Clean(text), "-") }

func orDefault(text, otherwise string) string {
	if text == "" {
		return otherwise
	}
	return Clean(text)
}
