package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxOffered limits the variants and differences for which each kind of action is tried.
const maxOffered = 8

// Offers finds out what an operator can do to a release. It has no rules of its own: it performs each
// plausible request and discards the writes, so it offers none that the controller would reject.
type Offers struct {
	Rollouts *Controller
	// Traffic returns a service's split in effect.
	Traffic func(tx store.ReadTx, service string) (*donav1.TrafficSplit, error)
	// AllowWeights has the preconditions that the caller passes to SetWeights.
	AllowWeights func(tx store.ReadTx, req *donav1.SetWeightsRequest) error
}

// List returns the actions of a service, or only those for a variant if one is given. tx must be a View's.
func (o Offers) List(tx store.ReadTx, actor, service, variant string) (*donav1.ReleaseActions, error) {
	c, latest := o.Rollouts, &statev1.Rollout{}
	status, statusErr := c.Status(tx, service)
	choices, choicesErr := c.variants.Choices(tx, service)
	recordErr := records.LoadOptional(tx, records.Key(service), latest)
	if err := cmp.Or(c.mustExist(tx, service), statusErr, choicesErr, recordErr); err != nil {
		return nil, err
	}
	reply := &donav1.ReleaseActions{RolloutId: latest.Id, Previewable: records.Live(latest) && latest.Deferred == 0}
	p := proposals{service: service, latest: latest, choices: choices}
	var failed error
	if variant == "" {
		p.addAll(status)
		reply.Start, failed = o.startChoices(tx, service, latest, choices)
	} else {
		p.addFor(variant)
	}
	results := map[string]bool{"": true}
	for _, action := range p.actions { // continuing after a cache miss lets a remote store batch the reads
		var result string
		err := store.Try(tx, func(tx store.Tx) (err error) {
			result, err = o.perform(tx, actor, action, latest)
			return err
		})
		switch {
		case isRejection(err):
		case err != nil:
			failed = cmp.Or(failed, err)
		case !results[result]:
			results[result] = true
			reply.Actions = append(reply.Actions, action)
		}
	}
	return reply, failed
}

func isRejection(err error) bool {
	_, rejected := errors.AsType[*refusal.Error](err)
	return rejected || errors.Is(err, store.ErrDamaged)
}

// perform takes an action and describes it. Actions with the same result are equivalent, and the
// result is empty if nothing has changed.
func (o Offers) perform(tx store.Tx, actor string, action *donav1.ReleaseAction, latest *statev1.Rollout) (result string, err error) {
	c := o.Rollouts
	if req := action.GetWeights(); req != nil {
		if _, err := c.setWeights(tx, actor, req, func(tx store.ReadTx) error { return o.AllowWeights(tx, req) }); err != nil {
			return "", err
		}
		action.Traffic, err = o.Traffic(tx, req.Service)
		action.Effect = weightsEffect(latest, action.Traffic)
		return "weights " + req.Shares[0].Variant, err
	}
	req := action.GetControl()
	if err := CheckControl(req); err != nil {
		return "", err
	}
	wasQuarantined, err := c.isQuarantined(tx, req.Service, req.Variant)
	if err != nil {
		return "", err
	}
	after, event, err := c.control(tx, actor, req)
	if err != nil {
		return "", err
	}
	if action.Traffic, err = o.Traffic(tx, req.Service); err != nil {
		return "", err
	}
	if req.Action == actionAccept || req.Action == actionLift {
		variant, err := c.variants.Status(tx, req.Service, req.Variant)
		action.Effect = permissionEffect(req, variant, wasQuarantined)
		return fmt.Sprint(req.Action, req.Variant, req.Differences), err
	}
	if event == None {
		return "", nil
	}
	state, err := stateOf(after)
	action.Deferred = state.deferred != 0
	action.Effect = transitionEffect(state, event, after, action.Traffic)
	return fmt.Sprint(event, state.Phase, state.deferred, state.Step, []string{state.Plan.Stable, state.Plan.Canary}), err
}

// startChoices lists the rollouts that Start would accept without superseding a running one.
func (o Offers) startChoices(tx store.ReadTx, service string, latest *statev1.Rollout, choices variants.Choices) (*donav1.RolloutChoices, error) {
	c := o.Rollouts
	s, sceneErr := c.scene(tx, service)
	excluded, standbysErr := c.variants.Standbys(tx, service) // a return to one has no steps
	if err := cmp.Or(sceneErr, standbysErr); err != nil {
		return nil, err
	}
	start := &donav1.RolloutChoices{StableVariants: choices.Serving}
	spec := latest.GetSpec()
	switch {
	case latest.Deferred != 0 && records.Live(latest):
		start.StableVariants = []string{spec.StableVariant}
		if s.state.reinstated {
			start.StableVariants = []string{spec.CanaryVariant}
		}
		excluded = append(excluded, spec.StableVariant, spec.CanaryVariant)
	case records.Live(latest):
		return &donav1.RolloutChoices{Obstacle: "The rollout of " + spec.CanaryVariant + " is in progress. Wait for it or abort it first."}, nil
	case choices.Weighted && len(choices.Serving) > 1:
		return &donav1.RolloutChoices{Obstacle: "Several variants share the traffic. Give one of them all traffic with dona rollout weights first."}, nil
	}
	for _, canary := range choices.Running {
		at := slices.IndexFunc(start.StableVariants, func(stable string) bool { return stable != canary })
		if at < 0 || slices.Contains(excluded, canary) {
			continue
		}
		_, err := c.allowed(tx, s, &donav1.StartRolloutRequest{Service: service, CanaryVariant: canary, StableVariant: start.StableVariants[at]})
		if err == nil {
			start.Candidates = append(start.Candidates, canary)
		} else if !isRejection(err) {
			return nil, err
		}
	}
	if slices.Contains(start.Candidates, choices.Newest) {
		start.Newest = choices.Newest
	}
	if len(start.Candidates) == 0 {
		start.Obstacle = "There is no variant to roll out. Register endpoints of a new variant first; standbys and quarantined variants are not offered."
	}
	return start, nil
}

const (
	actionAccept   = donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE
	actionLift     = donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE
	actionGoBack   = donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO
	actionRollBack = donav1.ControlRolloutRequest_ACTION_ROLLBACK
)

var actionOfKind = map[donav1.ReleaseSummary_Action_Kind]donav1.ControlRolloutRequest_Action{
	donav1.ReleaseSummary_Action_KIND_GO_BACK:           actionGoBack,
	donav1.ReleaseSummary_Action_KIND_GO_BACK_AND_START: actionGoBack,
	donav1.ReleaseSummary_Action_KIND_ACCEPT:            actionAccept,
	donav1.ReleaseSummary_Action_KIND_TRY_AGAIN:         actionLift,
	donav1.ReleaseSummary_Action_KIND_APPROVE:           donav1.ControlRolloutRequest_ACTION_APPROVE,
	donav1.ReleaseSummary_Action_KIND_RESUME:            donav1.ControlRolloutRequest_ACTION_RESUME,
	donav1.ReleaseSummary_Action_KIND_ABORT:             donav1.ControlRolloutRequest_ACTION_ABORT,
}

// proposals are the requests that are worth trying. Of equivalent ones, the first is offered.
type proposals struct {
	service string
	latest  *statev1.Rollout
	choices variants.Choices
	actions []*donav1.ReleaseAction
}

func (p *proposals) add(label string, action donav1.ControlRolloutRequest_Action, variant string, differences ...string) *donav1.ReleaseAction {
	req := &donav1.ControlRolloutRequest{Service: p.service, RolloutId: p.latest.Id, Action: action, Differences: differences}
	if _, isOp := opOf(action); !isOp {
		req.Variant = variant
	}
	proposal := &donav1.ReleaseAction{Label: label, Request: &donav1.ReleaseAction_Control{Control: req}}
	p.actions = append(p.actions, proposal)
	return proposal
}

func (p *proposals) addWeights(label, variant string) {
	all := []*donav1.VariantShare{{Variant: variant, BasisPoints: units.FullShare}}
	req := &donav1.SetWeightsRequest{Service: p.service, RolloutId: p.latest.Id, Shares: all}
	p.actions = append(p.actions, &donav1.ReleaseAction{Label: label, Request: &donav1.ReleaseAction_Weights{Weights: req}})
}

// addFor proposes no return to a variant that has never had all traffic, because that would skip its checks.
func (p *proposals) addFor(variant string) {
	if slices.Contains(p.choices.Served, variant) {
		p.add("Go back to "+variant, actionGoBack, variant)
	}
	p.add("Allow "+variant+" again", actionLift, variant)
}

func (p *proposals) addAll(status *donav1.RolloutStatus) {
	for _, recommended := range status.GetSummary().GetActions() {
		if action, changes := actionOfKind[recommended.Kind]; changes {
			p.add(recommended.Label, action, recommended.Variant, recommended.Differences...).Finding = status.Summary.Headline
		}
	}
	if status != nil {
		p.addControls()
	}
	for _, variant := range p.choices.Running[:min(len(p.choices.Running), maxOffered)] {
		p.addFor(variant)
	}
	for _, variant := range p.choices.Unordered[:min(len(p.choices.Unordered), maxOffered)] {
		p.addWeights("Give all traffic to "+variant, variant)
	}
	p.addForAlerts(slices.Concat(status.GetTypedAlarms(), status.GetTypedWarnings()))
}

// addControls proposes what acts on the latest rollout.
func (p *proposals) addControls() {
	canary, stable := p.latest.Spec.GetCanaryVariant(), p.latest.Spec.GetStableVariant()
	switch deferred := phaseOf(p.latest.Deferred); {
	case !records.Live(p.latest): // a superseded rollout still records what it was waiting for
	case deferred == RolledBack:
		p.addWeights("Cancel the rollback, and keep "+canary, canary)
	case deferred == Aborted:
		p.addWeights("Cancel the abort, and keep "+canary, canary)
	}
	p.add("Approve", donav1.ControlRolloutRequest_ACTION_APPROVE, "")
	p.add("Resume", donav1.ControlRolloutRequest_ACTION_RESUME, "")
	p.add("Pause", donav1.ControlRolloutRequest_ACTION_PAUSE, "")
	p.add("Promote", donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL, "")
	p.add("Skip to the next step", donav1.ControlRolloutRequest_ACTION_PROMOTE_STEP, "")
	switch phase := phaseOf(p.latest.State); {
	case phase == Aborted:
		p.add("Quarantine "+canary, actionRollBack, "")
	case !phase.Live():
		p.add("Go back to "+stable, actionGoBack, stable)
	}
	p.add("Roll back", actionRollBack, "")
	p.add("Abort", donav1.ControlRolloutRequest_ACTION_ABORT, "")
	p.add("Allow "+canary+" again", actionLift, canary)
}

// addForAlerts proposes the remedies that the summary has no space for.
func (p *proposals) addForAlerts(alerts []*donav1.Alert) {
	for _, alert := range alerts[:min(len(alerts), maxOffered)] {
		if alert.GoBack != "" {
			p.add("Go back to "+alert.GoBack, actionGoBack, alert.GoBack)
		}
		covered := slices.ContainsFunc(p.actions, func(a *donav1.ReleaseAction) bool {
			return a.GetControl().GetVariant() == alert.Variant && slices.Contains(a.GetControl().GetDifferences(), alert.Difference)
		})
		if alert.Difference != "" && !covered {
			p.add("Accept "+alert.Difference, actionAccept, alert.Variant, alert.Difference)
		}
	}
}
