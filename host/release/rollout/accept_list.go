package rollout

import (
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file determines which differences a rollout accepts from its start.

func checkAcceptList(req *donav1.StartRolloutRequest) error {
	for i, entry := range req.GetAccept() {
		if err := comparison.CheckEntry(entry); err != nil {
			return refusal.Field(fmt.Sprintf("accept[%d]", i), "%v; got %s", err, limits.Quote(entry))
		}
	}
	return nil
}

// declared returns the accept list of a service's template.
func (c *Controller) declared(tx store.ReadTx, service string) ([]string, error) {
	if c.variants.Records == nil {
		return nil, nil
	}
	template, err := c.variants.Records.RolloutTemplate(tx, service)
	if errors.Is(err, store.ErrDamaged) { // it must not prevent an operator's rollout
		return nil, nil
	}
	return template.GetAccept(), err
}

// carryAccepted completes a new rollout from the template and from the preceding rollout, if any.
func (c *Controller) carryAccepted(tx store.ReadTx, r *statev1.Rollout, before *scene) (err error) {
	var previous *statev1.Rollout
	if before != nil {
		previous = before.record
	}
	if stable, accepted := records.Released(previous); stable == r.Spec.StableVariant {
		r.StableAccepted = accepted
	}
	if r.Declared, err = c.declared(tx, r.Spec.Service); err != nil {
		return err
	}
	r.Inherited, err = c.inherited(tx, r.Spec, previous)
	return err
}

// inherited returns what was accepted for the variants that a canary supersedes. Their accept lists
// are not included, because a later commit has its own. Nor are the failures of the user's
// checks, unless they have the name of a built-in symptom.
func (c *Controller) inherited(tx store.ReadTx, spec *donav1.StartRolloutRequest, previous *statev1.Rollout) (all []string, _ error) {
	superseded, err := c.variants.WaitingBefore(tx, spec.Service, spec.CanaryVariant)
	if err != nil {
		return nil, err
	}
	earlier, phase := previous.GetSpec().GetCanaryVariant(), phaseOf(previous.GetState())
	switch {
	case previous.GetSpec().GetStableVariant() != spec.StableVariant:
	case earlier == spec.CanaryVariant: // another attempt
		all = previous.Inherited
	case phase.Live(), phase == Superseded, slices.Contains(superseded, earlier):
		all = previous.Inherited
		superseded = append(superseded, earlier)
	}
	for _, variant := range superseded {
		accepted, err := records.AcceptedFor(tx, spec.Service, variant)
		if err != nil {
			return nil, err
		}
		all = records.Union(all, slices.DeleteFunc(slices.Clone(accepted), lacksSymptom))
	}
	return all[:min(len(all), comparegate.MaxAccepted)], nil
}

// describeAccepted adds the accepted and the remaining differences to a status.
func describeAccepted(tx store.ReadTx, r *statev1.Rollout, st *donav1.RolloutStatus) (err error) {
	if st.Accepted, err = records.AllAcceptedIn(tx, r); err != nil {
		return err
	}
	st.Inherited = r.GetInherited()
	st.Differences = classify.Uncovered(st.Accepted, r.GetAllDifferences())
	if !records.Live(r) {
		return nil
	}
	for _, text := range records.AcceptWarnings(r, records.AcceptList(r)) {
		addWarnings(st, &donav1.Alert{Kind: donav1.Alert_KIND_ACCEPT_LIST, Text: text})
	}
	return nil
}
