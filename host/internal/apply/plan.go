package apply

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/rollout"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

// A plan takes one service from a known state to its document. It is computed outside
// the transaction, which only verifies that the state is still the same.
type plan struct {
	*run
	doc    *document
	base   *state
	prune  bool
	steps  []step
	start  *rollout.Prepared
	revert *donav1.StartRolloutRequest // to a standby variant
	abort  bool                        // the active rollout
	result *donav1.ServiceChanges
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
	p.compare(stored, p.resolveFlags())
	if err := p.checkSteps(ctx); err != nil {
		return nil, err
	}
	if len(d.problems) > 0 {
		return p, nil
	}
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

// resolveFlags returns the document's spec with flags that are ready to store, and
// validates the references that the service will have afterwards.
func (p *plan) resolveFlags() *spec {
	want, final, invalid := *p.doc.spec, map[string]*donav1.FlagRule{}, map[string]bool{}
	disabled := map[string]bool{}
	for _, f := range p.base.flags {
		if disabled[f.Flag] = f.Disabled; !p.prune {
			final[f.Flag] = f
		}
	}
	var declared []*donav1.FlagRule
	complete := func(prefix string, kind donav1.FlagType, source map[string]*flag) map[string]*flag {
		flags := map[string]*flag{}
		for _, name := range slices.Sorted(maps.Keys(source)) {
			key := prefix + name
			if source[name] == nil { // a placeholder avoids follow-up errors
				final[key], invalid[key] = &donav1.FlagRule{Flag: key, Type: kind}, true
				continue
			}
			f := copyFlag(&source[name].FlagRule, nil)
			if f.Service, f.Flag = want.service, key; disabled[key] && !source[name].setsDisabled {
				f.Disabled = true
				p.warn("flag %s stays disabled; set disabled: false to enable it", name)
			}
			flagrule.Mark(&f.FlagRule)
			flags[name], final[key], declared = f, &f.FlagRule, append(declared, &f.FlagRule)
		}
		return flags
	}
	want.segments = complete(flagrule.SegmentPrefix, donav1.FlagType_FLAG_TYPE_SEGMENT, want.segments)
	want.flags = complete("", donav1.FlagType_FLAG_TYPE_UNSPECIFIED, want.flags)
	for _, f := range declared {
		for _, c := range flagrule.AllConditions(f) {
			err := flagrule.ResolveReference(c, final[c.GetFlag()])
			if err != nil && !invalid[c.GetFlag()] && !p.base.refers(f.Flag, c.GetFlag()) {
				p.doc.reportf(flagKeys(f.Flag), "%v", err)
			}
		}
	}
	before, after := flagrule.NewGraph(p.base.flags), flagrule.NewGraph(slices.Collect(maps.Values(final)))
	for _, key := range slices.Sorted(maps.Keys(final)) {
		// An error that the service already has blocks nothing.
		if err := after.Check(key); err != nil && fmt.Sprint(before.Check(key)) != err.Error() {
			p.doc.reportf(flagKeys(key), "%v", err)
		}
	}
	return &want
}

// refers reports whether a stored flag has the condition flag(target) without other values.
func (s *state) refers(key, target string) bool {
	return slices.ContainsFunc(s.flags, func(f *donav1.FlagRule) bool {
		return f.Flag == key && slices.ContainsFunc(flagrule.AllConditions(f), func(c *donav1.Condition) bool {
			return c.GetFlag() == target && slices.Equal(c.Values, []string{"true"})
		})
	})
}

func flagKeys(key string) []string {
	if name, ok := strings.CutPrefix(key, flagrule.SegmentPrefix); ok {
		return []string{"segments", name}
	}
	return []string{"flags", key}
}

// compare adds the changes and their steps. Deletions come first, to free capacity.
func (p *plan) compare(stored, desired *spec) {
	have, want := stored.settings(), desired.settings()
	shownBefore, shownAfter := p.redacted(stored).settings(), p.redacted(desired).settings()
	record := func(path, action string) {
		c := &donav1.SettingChange{Path: path, Action: action, Before: shownBefore[path].text(), After: shownAfter[path].text()}
		previewFlag(c, have[path].flag(), want[path].flag())
		p.warnAboutFlag(want[path].flag())
		p.result.Changes = append(p.result.Changes, c)
	}
	var kept []string
	for _, path := range have.paths() {
		switch {
		case want[path] != nil || have[path].isDefault():
		case p.prune:
			record(path, "delete")
			p.steps = append(p.steps, step{[]string{path}, have[path].unset})
		default:
			kept = append(kept, path)
		}
	}
	if len(kept) > 0 {
		p.warn("not in the file, and kept without --prune: %s", summarize(kept))
	}
	// A read-only comparison with a stored secret would let the caller guess it.
	compareSecrets := p.caller.Admin || !p.dryRun
	for _, path := range want.paths() {
		old, next := have[path], want[path]
		switch text := next.text(); {
		case old.isDefault() && next.isDefault(), text == shownBefore[path].text(), compareSecrets && text == old.text():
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

// checkSteps authorizes each request before any plugin sees it.
func (p *plan) checkSteps(ctx context.Context) error {
	if p.caller.Authorize == nil {
		return nil
	}
	for _, s := range p.steps {
		err := p.caller.Authorize(s.request)
		if err == nil {
			err = p.checkPlugins(ctx, s.request)
		}
		if err := p.doc.report(err, s.keys...); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) checkPlugins(ctx context.Context, request proto.Message) error {
	switch req := request.(type) {
	case *donav1.StartRolloutRequest:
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

// summarize lists the first few names.
func summarize(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
