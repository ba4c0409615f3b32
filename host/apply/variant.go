package apply

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var variantKeys = []string{"variant"}

// traffic describes which variants serve. It does not change as a rollout advances.
type traffic struct {
	latest      rollout.Outline
	weighted    bool
	serving     []string // empty during a rollout
	quarantined []string
	standby     []string // replaced variants that can take the traffic back immediately
	registered  []string // only for warnings, so equal ignores it
	released    []string // whose rollout has ended; it changes only with latest
}

func (a *Applier) loadTraffic(tx store.ReadTx, name string) (traffic, error) {
	latest, rolloutErr := a.Rollouts.Outline(tx, name)
	weights, _, weightsErr := a.Plane.Weights(tx, name)
	quarantine, quarantineErr := a.Plane.Quarantined(tx, name)
	variants, variantsErr := a.Plane.Variants(tx, name)
	standby, standbyErr := a.Rollouts.Standbys(tx, name)
	t := traffic{latest: latest, standby: standby, weighted: len(weights.GetWeights()) > 0, registered: slices.Clone(variants)}
	history, historyErr := a.Plane.VariantHistory(tx, name)
	for _, v := range history.GetVariants() {
		if v.Outcome != donav1.VariantStatus_OUTCOME_UNSPECIFIED {
			t.released = append(t.released, v.Variant)
		}
	}
	for _, q := range quarantine.GetVariants() {
		t.quarantined = append(t.quarantined, q.Variant)
	}
	for _, w := range weights.GetWeights() {
		if w.Weight+w.BasisPoints > 0 && !latest.Active {
			t.serving = append(t.serving, w.Variant)
		}
	}
	if !t.weighted {
		t.serving = slices.DeleteFunc(variants, func(v string) bool { return slices.Contains(t.quarantined, v) })
	}
	return t, cmp.Or(rolloutErr, weightsErr, quarantineErr, variantsErr, standbyErr, historyErr)
}

func (t traffic) equal(o traffic) bool {
	return t.latest == o.latest && t.weighted == o.weighted && slices.Equal(t.serving, o.serving) &&
		slices.Equal(t.quarantined, o.quarantined) && slices.Equal(t.standby, o.standby)
}

func (t traffic) hasEndpoints(variant string) bool { return slices.Contains(t.registered, variant) }

// desired returns the variant that has or is getting all traffic, if there is one.
func (t traffic) desired() string {
	switch {
	case t.latest.Active && t.latest.Withdrawn == 0:
		return t.latest.Canary
	case t.latest.Active:
		return t.latest.Stable
	case len(t.serving) == 1:
		return t.serving[0]
	}
	return ""
}

// chooseStable returns the variant to roll out from, or "" if no rollout is to start.
func (p *plan) chooseStable() string {
	t, want, name := p.base.traffic, p.doc.variant, p.doc.service
	switch latest := t.latest; {
	case want == "":
	case slices.Contains(t.quarantined, want), want == latest.Canary && latest.Active && latest.Withdrawn == rollout.RolledBack:
		p.result.Blocked = "rolled_back"
		p.warn("variant %s was rolled back and is not restarted; deploy a new variant, or run dona rollout lift %s %[1]s and apply with --retry", want, name)
	case want == t.desired():
		if latest.Active && want == latest.Canary {
			p.result.RolloutId = latest.ID
		} else if latest.Active {
			p.noteDeferredReturn()
		}
	case want == latest.Canary && latest.Withdrawn != 0 && (latest.Active || !p.request.Retry):
		if p.result.Blocked = "aborted"; latest.Withdrawn == rollout.RolledBack {
			p.result.Blocked = "rolled_back"
		}
		p.warn("the rollout of %s ended %s and is not restarted without --retry", want, latest.Withdrawn)
	case p.onlyObserved():
		p.warn("no traffic is moved: variant %s only records what served at the time of the export; to return to it, run dona rollout rollback %s --to %[1]s, or apply with --retry", want, name)
	case latest.Active && want == latest.Stable:
		p.abort = true
	case latest.Active && latest.Withdrawn == 0 && !p.request.Supersede:
		p.doc.reportf(variantKeys, "the rollout of %s is in progress; wait for it, abort it or use --supersede", latest.Canary)
	case latest.Reinstated:
		return latest.Canary
	case latest.Active:
		return latest.Stable
	case len(t.serving) == 0:
		p.warn("no endpoint is registered yet, so the first variant that registers serves without a rollout")
	case len(t.serving) == 1:
		return t.serving[0]
	case t.weighted:
		p.doc.reportf(variantKeys, "traffic is split between %s; remove this key, or run dona rollout weights %s STABLE=100", summarize(t.serving), name)
	case p.doc.from == "" || p.doc.from == want: // a wrong guess would send all traffic to an untested variant
		p.doc.reportf(variantKeys, "%s serve without weights, so the stable variant is unknown; add from: STABLE, or run dona rollout weights %s STABLE=100", summarize(t.serving), name)
	default:
		return p.doc.from
	}
	return ""
}

func (p *plan) planRollout(ctx context.Context, stored *spec) (err error) {
	r := p.rollout
	needsNoRequests := r != nil && r.MinRequests == 0 && !r.NoTraffic
	if needsNoRequests && !comparegate.Selected(r) {
		p.warn("min_requests: 0 still requires one request in each step; for a service without requests, set no_traffic")
	}
	stable, latest := p.chooseStable(), p.base.traffic.latest
	if want := p.doc.variant; want != "" && (stable != "" || p.abort || want == stored.variant) && !p.base.traffic.hasEndpoints(want) {
		p.warn("variant %s has no endpoints, and gets no traffic until one registers", want)
	}
	if p.abort {
		return p.planAbort()
	}
	if stable == "" {
		if latest.Active && p.change("rollout") != nil {
			p.warn("the rollout of %s keeps its settings; the template applies to the next one", latest.Canary)
		}
		return nil
	}
	req := rollout.Manual(p.template(stored))
	req.Service, req.CanaryVariant, req.StableVariant, req.Supersede = p.doc.service, p.doc.variant, stable, p.request.Supersede
	if slices.Contains(p.base.traffic.standby, req.CanaryVariant) {
		return p.planReturn(req)
	}
	if p.start, err = p.prepare(ctx, req); err != nil {
		return p.doc.report(err, "rollout")
	}
	p.result.Warnings = append(p.result.Warnings, p.start.Warnings()...)
	first := req.Schedule[0].BasisPoints
	c := &donav1.SettingChange{Path: "variant", Action: "start", Before: stable + "\n", After: req.CanaryVariant + "\n", MovedBasisPoints: first}
	c.Impact = []string{fmt.Sprintf("starts a rollout; step 1 of %d moves %s of users to %s", len(req.Schedule), formatShare(first), req.CanaryVariant)}
	addImpact(c, "uses the %s gate, and the steps %s", req.Gate, describeSteps(req.Schedule))
	if latest.Active {
		c.Impact = append(c.Impact, "replaces the rollout of "+latest.Canary)
	}
	p.result.Changes = append(p.result.Changes, c)
	return nil
}

func describeSteps(schedule []*donav1.RolloutStep) string {
	var steps []string
	for _, step := range schedule {
		text := formatShare(step.BasisPoints)
		if step.Approval {
			text += " with an approval"
		}
		steps = append(steps, text)
	}
	return strings.Join(steps, ", ")
}

// planAbort returns to the stable variant of the active rollout. That requires supersede,
// because the file may only be older than a rollout that was started by hand.
func (p *plan) planAbort() error {
	latest := p.base.traffic.latest
	const advice = "the rollout of %s continues; to abort it and return to %s, apply with --supersede"
	switch {
	case p.request.Supersede:
	case p.dryRun:
		p.result.Blocked = "rollout_active"
		p.warn(advice, latest.Canary, latest.Stable)
	default:
		p.doc.reportf(variantKeys, advice, latest.Canary, latest.Stable)
	}
	c := &donav1.SettingChange{Path: "variant", Action: "update", Before: latest.Canary + "\n", After: latest.Stable + "\n"}
	addImpact(c, "aborts the rollout of %s; flags can still route to it", latest.Canary)
	p.result.Changes = append(p.result.Changes, c)
	return p.authorizeAction(donav1.ControlRolloutRequest_ACTION_ABORT)
}

// planReturn gives all traffic back to a standby variant, without steps.
func (p *plan) planReturn(req *donav1.StartRolloutRequest) error {
	p.revert = req
	c := &donav1.SettingChange{Path: "variant", Action: "update", Before: req.StableVariant + "\n", After: req.CanaryVariant + "\n", MovedBasisPoints: 10_000}
	addImpact(c, "moves all users back to the standby variant %s immediately", req.CanaryVariant)
	if latest := p.base.traffic.latest; latest.Active {
		addImpact(c, "replaces the rollout of %s", latest.Canary)
	}
	p.result.Changes = append(p.result.Changes, c)
	return p.authorizeAction(donav1.ControlRolloutRequest_ACTION_ROLLBACK)
}

func (p *plan) authorizeAction(action donav1.ControlRolloutRequest_Action) error {
	if p.caller.Authorize == nil {
		return nil
	}
	return p.doc.report(p.caller.Authorize(&donav1.ControlRolloutRequest{Service: p.doc.service, Action: action}), variantKeys...)
}

func (p *plan) noteDeferredReturn() {
	p.result.Blocked = "rollout_active"
	p.warn("traffic returns to %s only when it can serve; see dona status %s", p.doc.variant, p.doc.service)
}

func (p *plan) prepare(ctx context.Context, req *donav1.StartRolloutRequest) (*rollout.Prepared, error) {
	if p.caller.Authorize != nil {
		if err := p.caller.Authorize(req); err != nil {
			return nil, err
		}
	}
	if p.dryRun { // a diff calls no plugin, so it omits the checks and what depends on them
		req = &donav1.StartRolloutRequest{
			Service: req.Service, CanaryVariant: req.CanaryVariant, StableVariant: req.StableVariant, Supersede: req.Supersede,
			Schedule: req.Schedule, StepSeconds: req.StepSeconds,
		}
	}
	p.pluginCalls.Lock()
	defer p.pluginCalls.Unlock()
	return p.Rollouts.Prepare(ctx, req)
}
