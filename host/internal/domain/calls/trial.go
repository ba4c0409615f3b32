package calls

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func trialKey(service string) string { return "trial/" + service }

// LoadTrial returns an empty standby trial unless there is one for the promotion r. It also
// returns the differences that were accepted before or since that promotion.
func LoadTrial(tx store.ReadTx, service string, r *statev1.Rollout) (_ *statev1.StandbyTrial, accepted []string, _ error) {
	t := new(statev1.StandbyTrial)
	trialErr := rollouts.LoadOptional(tx, trialKey(service), t)
	if t.RolloutId != r.GetId() {
		t = &statev1.StandbyTrial{RolloutId: r.GetId()}
	}
	t.Promoted = cmp.Or(t.Promoted, &statev1.StandbyTrial_Calls{})
	t.Standby = cmp.Or(t.Standby, &statev1.StandbyTrial_Calls{})
	accepted, err := rollouts.AcceptedIn(tx, r)
	return t, accepted, cmp.Or(trialErr, err)
}

// SaveTrial replaces a service's standby trial.
func SaveTrial(tx store.Tx, service string, t *statev1.StandbyTrial) error {
	return store.Save(tx, trialKey(service), t)
}

// addToTrial counts the calls that a trial assigned at random.
func (b *Batch) addToTrial(tx store.Tx, r *statev1.Rollout) error {
	if !slices.ContainsFunc(b.Calls, func(call *donav1.CallOutcome) bool { return call.GetSample().GetTrial() }) {
		return nil
	}
	t, _, err := LoadTrial(tx, b.Service, r)
	if err != nil || t.StartedMs == 0 {
		return err
	}
	statuses := StatusesOf(r.GetSpec())
	sides := map[string]*statev1.StandbyTrial_Calls{r.GetSpec().GetCanaryVariant(): t.Promoted, r.GetSpec().GetStableVariant(): t.Standby}
	for _, call := range b.Calls {
		side, symptom := sides[call.GetVariant()], statuses.symptom(call)
		if side == nil || !call.GetSample().GetTrial() {
			continue
		}
		side.Total++
		if symptom == classify.None || b.isAccepted(call) {
			continue
		}
		side.Unusual++
		if symptom == classify.Failure {
			side.Failed++
		}
	}
	return SaveTrial(tx, b.Service, t)
}
