package service

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// DefaultStrategy is the strategy plugin of a service whose policy names none.
const DefaultStrategy = "least-connections"

// A PluginCheck says whether a plugin of a kind exists and takes a config. It
// answers with a refusal whose field is below "<kind>".
type PluginCheck func(ctx context.Context, name string, config *structpb.Struct) error

// SetPolicy changes a service's policy: what the request leaves out stays. The
// same policy again changes nothing and writes no entry. strategy and probe check
// those plugins and their configs. Refusals: Invalid, Unavailable (a plugin that
// never answered is restarting).
func (p *Plane) SetPolicy(ctx context.Context, actor string, req *donav1.SetServicePolicyRequest, strategy, probe PluginCheck) error {
	if err := checkPolicy(req); err != nil {
		return err
	}
	away, err := p.checkPlugins(ctx, req, strategy, probe)
	if err != nil {
		return err
	}
	probed, err := Probes{p}.checkAfresh(ctx, actor, req)
	if err != nil {
		return err
	}
	if ChangesRule(req) {
		ctx = store.WithPriority(ctx, store.Critical)
	}
	// The replica of the store may have failed together with the database. After a failover, the hosts
	// restore the switch from their copies of the rules, which lack most other settings.
	if proto.Equal(req, &donav1.SetServicePolicyRequest{Service: req.Service, Primary: req.Primary, PrimaryFor: req.PrimaryFor}) {
		ctx = replication.Optional(ctx)
	}
	return p.store.Update(ctx, store.Hard, func(tx store.Tx) error {
		if err := p.putPolicy(tx, actor, isAdmin(ctx), req, away); err != nil {
			return err
		}
		if err := probed.Begin(tx); err != nil {
			return err
		}
		editor := p.Connections.Edit(tx, req.Service)
		if err := editor.SetStrategy(actor, req.Strategy, isAdmin(ctx)); err != nil {
			return err
		}
		if err := editor.Set(actor, req); err != nil {
			return err
		}
		return probed.Finish(tx)
	})
}

// putPolicy applies the settings that the policy's record has. If they change, it fails with away,
// which may be nil.
func (p *Plane) putPolicy(tx store.Tx, actor string, admin bool, req *donav1.SetServicePolicyRequest, away error) error {
	record, err := policyRecord(tx, req.Service)
	if err != nil {
		return err
	}
	old := record.Policy
	next := proto.Clone(old).(*donav1.ServicePolicy)
	merge(next, req)
	if next.Probe == "" && next.ProbeConfig != nil {
		return refusal.Field("probe_config", "requires a probe") // taken away meanwhile
	}
	changed := changedParts(old, next)
	adminProbe, err := adminProbeAfter(tx, admin, req, record, next)
	if err != nil {
		return err
	}
	if bytes.Equal(adminProbe, probeOf(old).Digest()) && !hasAdminProbe(record) { // an admin has repeated it
		changed = append(changed, "probe")
	}
	record.AdminProbe = adminProbe
	if req.HoldNewVariants != nil {
		if holdSetting(record) == nil && !*req.HoldNewVariants {
			changed = append(changed, "hold_new_variants")
		}
		record.HoldDisabled = !*req.HoldNewVariants
	}
	if len(changed) == 0 {
		return nil
	}
	if auto, err := automatic(tx, req.Service); err != nil {
		return err
	} else if auto && req.HoldNewVariants != nil && record.HoldDisabled {
		return &refusal.Error{Kind: refusal.Precondition, Field: "hold_new_variants", Text: "is required by automatic rollouts: turn off rollout.auto first"}
	}
	if err := checkHasPaths(tx, req); err != nil {
		return err
	}
	newRule := slices.Contains(changed, "residency") || slices.Contains(changed, "cross_boundary")
	if newRule {
		if err := p.noteRule(tx, actor, req.Service, record, next.CrossBoundary); err != nil {
			return err
		}
	}
	record.Policy = next
	if err := store.Save(tx, policyKey(req.Service), record); err != nil {
		return err
	}
	if err := p.listProbed(tx, req.Service, next.Probe != ""); err != nil {
		return err
	}
	if slices.Contains(changed, "probe") || slices.Contains(changed, "probe_config") || SetsOpenPaths(req) {
		if err := tx.Put(connections.ProbeNoticeKey(req.Service), []byte{1}); err != nil {
			return err
		}
	}
	if err := p.touch(tx, req.Service, change{
		configured: true,
		urgent:     newRule,
		bytes:      itemBytes(next.GetResidency()) - itemBytes(old.GetResidency()),
	}); err != nil {
		return err
	}
	if newRule {
		if err := p.Connections.Edit(tx, req.Service).SettlePrimaries(); err != nil {
			return err
		}
	}
	if err := p.applyHoldSetting(tx, req.Service, record); err != nil {
		return err
	}
	if away != nil {
		return away // after what would be refused whether or not the plugin is there
	}
	detail := map[string]string{
		"changed":         audit.Value(changed),
		"allowed_regions": audit.Value(next.GetResidency().GetAllowedRegions()),
		"rule_id":         next.GetResidency().GetRuleId(),
		"strategy":        next.Strategy,
		"probe":           next.Probe,
	}
	if next.AuditPerBatch {
		detail["audit_per_batch"] = "true"
	}
	if len(next.Reporters) > 0 {
		detail["reporters"] = audit.Value(next.Reporters)
	}
	if len(next.OpenPaths) > 0 {
		detail["open_paths"] = audit.Value(next.OpenPaths)
	}
	if next.UpstreamTimeoutMs > 0 {
		detail["upstream_timeout_ms"] = fmt.Sprint(next.UpstreamTimeoutMs)
	}
	if next.LastResortDisabled {
		detail["last_resort"] = "false"
	}
	if next.CrossBoundary {
		detail["cross_boundary"] = "true"
	}
	if hold := holdSetting(record); hold != nil {
		detail["hold_new_variants"] = fmt.Sprint(*hold)
	}
	return p.audit.Append(tx, req.Service, audit.Entry{Kind: "policy.set", Actor: actor, Detail: detail})
}

// ChangesRule reports whether a request sets where calls may go, or who may make them. Such a
// request may use a full store's reserve, so that an admin can always stop a leak. That includes
// one that loosens a rule, because it may undo a mistake that has cut callers off.
func ChangesRule(request proto.Message) bool {
	switch req := request.(type) {
	case *donav1.SetServicePolicyRequest:
		connections := req.Plaintext != nil || req.Primary != "" || req.PrimaryByProbe != nil
		residency := req.Residency != nil || req.ClearResidency || req.CrossBoundary != nil
		return connections || residency || SetsOpenPaths(req)
	case *donav1.SetIngressRequest, *donav1.SetSharedServiceRequest:
		return true
	}
	return false
}

// noProbe asks for no checks.
const noProbe = "none"

// checkPlugins asks the plugins that a request is about whether they take their
// configs: the plugin and the config that the request names, else those in force.
// away is the answer for when nothing else refuses the request and a plugin could
// not say.
func (p *Plane) checkPlugins(ctx context.Context, req *donav1.SetServicePolicyRequest, strategy, probe PluginCheck) (away, err error) {
	ofProbe := req.Probe != "" && req.Probe != noProbe || req.ProbeConfig != nil
	ofStrategy := req.Strategy != "" || req.StrategyConfig != nil
	if !ofProbe && !ofStrategy {
		return nil, nil
	}
	var next *donav1.ServicePolicy
	if err := p.store.View(ctx, func(tx store.ReadTx) (err error) {
		next, err = p.Policy(tx, req.Service)
		return err
	}); err != nil {
		return nil, err
	}
	old := proto.CloneOf(next)
	merge(next, req)
	if ofProbe && next.Probe == "" {
		return nil, refusal.Field("probe_config", "requires a probe")
	}
	var refused []error
	if ofProbe {
		refused = append(refused, probe(ctx, next.Probe, next.ProbeConfig))
	}
	if ofStrategy && (next.Strategy != "" || next.StrategyConfig != nil) {
		err := strategy(ctx, cmp.Or(next.Strategy, DefaultStrategy), next.StrategyConfig)
		// The stored settings may be unusable, and a script may repeat them.
		unchanged := old.Strategy == next.Strategy && proto.Equal(old.StrategyConfig, next.StrategyConfig)
		if !unchanged || !errors.Is(err, planner.ErrUnusable) {
			refused = append(refused, err)
		}
	}
	for _, err := range refused {
		if err != nil && !refusal.Is(err, refusal.Unavailable) {
			return nil, err
		}
		away = cmp.Or(away, err)
	}
	return away, nil
}

func checkPolicy(req *donav1.SetServicePolicyRequest) error {
	if err := refusal.Check("service", limits.Service(req.GetService())); err != nil {
		return err
	}
	if proto.Equal(req, &donav1.SetServicePolicyRequest{Service: req.Service}) {
		return refusal.Field("residency", "and all other settings are unset: specify what to change")
	}
	if err := cmp.Or(checkReporters(req), checkOpenPaths(req), connections.CheckPrimary(req)); err != nil {
		return err
	}
	if ms, most := int64(req.GetUpstreamTimeoutMs()), limits.MaxUpstreamTimeout.Milliseconds(); ms > most {
		return refusal.Field("upstream_timeout_ms", "must be at most %d, got %d", most, ms)
	}
	if req.ClearResidency && req.Residency != nil {
		return refusal.Field("clear_residency", "cannot be combined with residency")
	}
	if r := req.Residency; r != nil {
		if err := CheckRegions("residency.allowed_regions", r.AllowedRegions); err != nil {
			return err
		}
		if len(r.AllowedRegions) == 0 {
			return refusal.Field("residency.allowed_regions", "is empty: use clear_residency to allow every region")
		}
		if r.RuleId != "" {
			if err := refusal.Check("residency.rule_id", limits.ID(r.RuleId)); err != nil {
				return err
			}
		}
	}
	if req.Strategy != "" {
		if err := refusal.Check("strategy", limits.Name(req.Strategy)); err != nil {
			return err
		}
	}
	if n := proto.Size(req.StrategyConfig); n > limits.PluginConfigLen {
		return refusal.Field("strategy_config", "has %d bytes: the limit is %d", n, limits.PluginConfigLen)
	}
	if req.Probe != "" {
		if err := refusal.Check("probe", limits.Name(req.Probe)); err != nil {
			return err
		}
	}
	if n := proto.Size(req.ProbeConfig); n > limits.PluginConfigLen {
		return refusal.Field("probe_config", "has %d bytes: the limit is %d", n, limits.PluginConfigLen)
	}
	if req.Probe == noProbe && req.ProbeConfig != nil {
		return refusal.Field("probe_config", "cannot be combined with probe none")
	}
	return nil
}

// CheckRegions checks a list of allowed regions.
func CheckRegions(field string, regions []string) error {
	if len(regions) > limits.RegionsPerRule {
		return refusal.Field(field, "has %d regions: the limit is %d", len(regions), limits.RegionsPerRule)
	}
	for i, r := range regions {
		if err := refusal.Check(fmt.Sprintf("%s[%d]", field, i), limits.Name(r)); err != nil {
			return err
		}
		if slices.Contains(regions[:i], r) {
			return refusal.Field(fmt.Sprintf("%s[%d]", field, i), "%s is listed twice", limits.Quote(r))
		}
	}
	return nil
}

func merge(policy *donav1.ServicePolicy, req *donav1.SetServicePolicyRequest) {
	if req.AuditPerBatch != nil {
		policy.AuditPerBatch = *req.AuditPerBatch
	}
	if req.ClearReporters || len(req.Reporters) > 0 {
		policy.Reporters = slices.Compact(slices.Sorted(slices.Values(req.Reporters)))
	}
	if SetsOpenPaths(req) {
		policy.OpenPaths = slices.Compact(slices.Sorted(slices.Values(req.OpenPaths)))
	}
	if req.UpstreamTimeoutMs != nil {
		policy.UpstreamTimeoutMs = *req.UpstreamTimeoutMs
	}
	if req.LastResort != nil {
		policy.LastResortDisabled = !*req.LastResort
	}
	if req.CrossBoundary != nil {
		policy.CrossBoundary = *req.CrossBoundary
	}
	if req.HoldNewVariants != nil {
		policy.HoldNewVariants = *req.HoldNewVariants
	}
	switch {
	case req.ClearResidency:
		policy.Residency = nil
	case req.Residency != nil:
		policy.Residency = req.Residency
	}
	switch {
	case req.Strategy == "default":
		policy.Strategy, policy.StrategyConfig = "", nil
	case req.Strategy != "" && req.Strategy != policy.Strategy:
		policy.Strategy, policy.StrategyConfig = req.Strategy, nil // another plugin's config says nothing to this one
	}
	if req.StrategyConfig != nil {
		policy.StrategyConfig = req.StrategyConfig
	}
	switch {
	case req.Probe == noProbe:
		policy.Probe, policy.ProbeConfig = "", nil
	case req.Probe != "" && req.Probe != policy.Probe:
		policy.Probe, policy.ProbeConfig = req.Probe, nil // as above
	}
	if req.ProbeConfig != nil {
		policy.ProbeConfig = req.ProbeConfig
	}
}

func changedParts(old, next *donav1.ServicePolicy) (parts []string) {
	if !proto.Equal(old.Residency, next.Residency) {
		parts = append(parts, "residency")
	}
	if old.CrossBoundary != next.CrossBoundary {
		parts = append(parts, "cross_boundary")
	}
	if old.Strategy != next.Strategy {
		parts = append(parts, "strategy")
	}
	if !proto.Equal(old.StrategyConfig, next.StrategyConfig) {
		parts = append(parts, "strategy_config")
	}
	if old.Probe != next.Probe {
		parts = append(parts, "probe")
	}
	if !proto.Equal(old.ProbeConfig, next.ProbeConfig) {
		parts = append(parts, "probe_config")
	}
	if old.AuditPerBatch != next.AuditPerBatch {
		parts = append(parts, "audit_per_batch")
	}
	if !slices.Equal(old.Reporters, next.Reporters) {
		parts = append(parts, "reporters")
	}
	if !slices.Equal(old.OpenPaths, next.OpenPaths) {
		parts = append(parts, "open_paths")
	}
	if old.LastResortDisabled != next.LastResortDisabled {
		parts = append(parts, "last_resort")
	}
	if old.HoldNewVariants != next.HoldNewVariants {
		parts = append(parts, "hold_new_variants")
	}
	if old.UpstreamTimeoutMs != next.UpstreamTimeoutMs {
		parts = append(parts, "upstream_timeout")
	}
	slices.SortFunc(parts, strings.Compare)
	return parts
}

func checkReporters(req *donav1.SetServicePolicyRequest) error {
	if req.ClearReporters && len(req.Reporters) > 0 {
		return refusal.Field("clear_reporters", "cannot be combined with reporters")
	}
	if len(req.Reporters) > limits.ConsumersPerService {
		return refusal.Field("reporters", "has %d names: the limit is %d", len(req.Reporters), limits.ConsumersPerService)
	}
	var err error
	for i, name := range req.Reporters {
		err = cmp.Or(err, refusal.Check(fmt.Sprintf("reporters[%d]", i), limits.Service(name)))
	}
	return err
}
