package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A plan takes one service from a known state to its document. It is computed outside
// the transaction, which only verifies that the state is still the same.
type plan struct {
	*run
	doc    *document
	base   *state
	prune  bool
	strict bool     // likely mistakes are problems instead of warnings
	kept   []string // paths that the document omits, without prune
	steps  []step
	start  *rollout.Prepared
	revert *donav1.StartRolloutRequest // to a standby variant
	abort  bool                        // the active rollout
	result *donav1.ServiceChanges
	lost   boundaries.Loss // known once the plan has been tried, unless it is forced

	rollout     *donav1.StartRolloutRequest // the template after the document; nil without a rollout section
	keepsChecks bool                        // its checks are the stored ones
}

// A step is one request, with the place in the document that causes it.
type step struct {
	keys    []string
	request proto.Message
}

func (r *run) plan(ctx context.Context, d *document) (*plan, error) {
	// Invalid settings look like omitted ones.
	p := &plan{run: r, doc: d, prune: r.request.Prune && len(d.problems) == 0}
	if err := r.Store.View(ctx, func(tx store.ReadTx) (err error) {
		p.base, err = r.load(tx, d.service)
		return err
	}); err != nil {
		return nil, err
	}
	stored := p.base.spec()
	p.result = &donav1.ServiceChanges{Service: d.service, Revision: r.export(stored).Revision}
	if !p.base.exists {
		p.result.Changes = append(p.result.Changes, &donav1.SettingChange{Path: "service", Action: "create", After: d.service + "\n"})
	}
	p.lintChecks()
	desired := *p.resolveFlags()
	p.resolveTemplate(stored)
	p.checkStoredSecrets()
	if err := p.lintAcceptList(ctx); err != nil {
		return nil, err
	}
	desired.rollout = p.rollout
	// The host sets this for new services, so a file that omits it has not drifted.
	desired.upstreamTimeoutMs = cmp.Or(desired.upstreamTimeoutMs, stored.upstreamTimeoutMs)
	// Neither value is the default of every service, so only a written one changes it.
	desired.plaintext = cmp.Or(desired.plaintext, stored.plaintext)
	p.keepRules(stored, &desired)
	p.compare(stored, &desired)
	if p.change("rollout") != nil {
		p.warnAboutRemovals(stored.rollout, desired.rollout)
	}
	p.planKillSwitches(&desired)
	if err := p.checkSteps(ctx); err != nil {
		return nil, err
	}
	if len(d.problems) > 0 {
		return p, nil
	}
	p.warnAboutStoredStrategy(ctx, desired.strategy)
	if err := p.planRollout(ctx, stored); err != nil {
		return nil, err
	}
	if want, ok := r.request.ExpectedRevisions[d.service]; ok && want != p.result.Revision && len(p.result.Changes) > 0 {
		d.reportf([]string{"service"}, "is at revision %s, not %.32q; review the changes with dona diff", p.result.Revision, want)
	}
	return p, p.previewResidency(ctx)
}

func (p *plan) warn(format string, args ...any) {
	p.result.Warnings = append(p.result.Warnings, fmt.Sprintf(format, args...))
}

// warnAboutFlag reports likely mistakes in a changed flag, which may be nil.
func (p *plan) warnAboutFlag(f *donav1.FlagRule) {
	p.result.Warnings = append(p.result.Warnings, flagrule.Warnings(f)...)
	p.result.Warnings = append(p.result.Warnings, flagrule.QuarantineWarnings(f, p.base.traffic.quarantined)...)
	if missing := slices.DeleteFunc(flagrule.Selects(f), p.base.traffic.hasEndpoints); flagrule.Routes(f) && len(missing) > 0 {
		p.warn("flag %s routes to a variant without endpoints: %s", f.Flag, summarize(missing))
	}
}

// change returns the planned change of a setting, or nil.
func (p *plan) change(path string) *donav1.SettingChange {
	for _, c := range p.result.Changes {
		if c.Path == path {
			return c
		}
	}
	return nil
}

// compare adds the changes and their steps. Deletions come first, to free capacity.
func (p *plan) compare(stored, desired *spec) {
	have, want := stored.settings(), desired.settings()
	shownBefore, shownAfter := p.redactedSettings(stored, have), p.redactedSettings(desired, want)
	record := func(path, action string) {
		c := &donav1.SettingChange{Path: path, Action: action, Before: shownBefore[path].brief(), After: shownAfter[path].brief()}
		c.Impact = ListChanges(have[path].flag(), want[path].flag())
		previewFlag(c, p.base.traffic.inEffect(have[path].flag()), p.base.traffic.inEffect(want[path].flag()))
		p.warnAboutFlag(want[path].flag())
		p.result.Changes = append(p.result.Changes, c)
	}
	for _, path := range have.paths() {
		switch {
		case want[path] != nil || have[path].isDefault():
		case p.prune:
			record(path, "delete")
			p.steps = append(p.steps, step{[]string{path}, have[path].unset})
		default:
			p.kept = append(p.kept, path)
		}
	}
	if len(p.kept) > 0 {
		p.warn("not in the file, and kept without --prune: %s", summarize(p.kept))
	}
	// A read-only comparison with a stored secret would let the caller guess it.
	compareSecrets := p.caller.Admin || !p.dryRun
	for _, path := range want.paths() {
		old, next := have[path], want[path]
		switch {
		case old.isDefault() && next.isDefault(), next.equal(shownBefore[path]):
			continue
		case compareSecrets && old.flag() == nil && next.equal(old): // flags have no secrets
			continue
		case path == "rollout" && p.keepsChecks && next.equal(old): // the caller supplied no secret
			continue
		case old == nil:
			record(path, "create")
		case old.flag().GetType() != next.flag().GetType() && !p.request.Prune:
			p.doc.reportf(next.keys, "is a %s flag; changing its type deletes it and requires --prune", flagrule.TypeName(old.flag().Type))
		default:
			if record(path, "update"); needsReset(old, next) {
				p.steps = append(p.steps, step{next.keys, old.unset})
			}
		}
		p.steps = append(p.steps, step{next.keys, next.set})
	}
}

// redactedSettings returns the settings of s without secrets. It takes the flags from all, since
// they have none and can be large.
func (p *plan) redactedSettings(s *spec, all settings) settings {
	others := *p.redacted(s)
	others.flags, others.segments = nil, nil
	shown := maps.Clone(all)
	maps.Copy(shown, others.settings())
	return shown
}

// checkSteps authorizes each request before any plugin sees it.
func (p *plan) checkSteps(ctx context.Context) error {
	if p.caller.Authorize == nil {
		return nil
	}
	for _, s := range p.steps {
		request := p.authored(s.request)
		err := p.caller.Authorize(request)
		if err == nil {
			err = p.checkPlugins(ctx, request)
		}
		if err := p.doc.report(err, s.keys...); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) checkPlugins(ctx context.Context, request proto.Message) error {
	p.pluginCalls.Lock()
	defer p.pluginCalls.Unlock()
	switch req := request.(type) {
	case *donav1.StartRolloutRequest:
		req = proto.CloneOf(req)
		req.Service = p.doc.service
		return p.Rollouts.CheckQueries(ctx, req)
	case *donav1.SetServicePolicyRequest:
		if cmp.Or(req.Probe, noProbe) != noProbe {
			return p.Probe(ctx, req.Probe, req.ProbeConfig)
		}
		if cmp.Or(req.Strategy, defaultStrategy) != defaultStrategy || req.StrategyConfig != nil {
			return p.Strategy(ctx, strategyName(req.Strategy), req.StrategyConfig)
		}
	}
	return nil
}

// warnAboutStoredStrategy reports a strategy that the file leaves unchanged, and that would be
// rejected as a new one. The store may contain such settings.
func (p *plan) warnAboutStoredStrategy(ctx context.Context, strategy *plugin) {
	unchanged := strategy != nil && p.change("policy.strategy") == nil
	if !unchanged || p.caller.Authorize == nil {
		return
	}
	stored := p.base.policy
	if stored.GetStrategy() == "" && stored.GetStrategyConfig() == nil {
		return
	}
	p.pluginCalls.Lock()
	defer p.pluginCalls.Unlock()
	if err := p.Strategy(ctx, strategyName(stored.GetStrategy()), stored.GetStrategyConfig()); errors.Is(err, planner.ErrUnusable) {
		p.warn("the host cannot use the stored strategy: %v", err)
	}
}

// summarize lists the first few names.
func summarize(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
