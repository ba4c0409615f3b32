package variants

import (
	"errors"
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// reviewAccept plans to accept the differences in a CanaryControl. list is the accept list of its
// settings, which retries a canary if it covers everything that the canary was rolled back for.
func (m *Manager) reviewAccept(tx store.ReadTx, l *lineup, req *donav1.SyncVariantsRequest, list []string, r *controlReview) error {
	canary, requested := req.Canary.GetName(), req.Control.Accept
	var found []string
	if l.quarantined(canary) != nil && l.rollout.GetSpec().GetCanaryVariant() == canary {
		found = l.rollout.AllDifferences
	}
	if len(requested)+len(found) == 0 {
		return nil
	}
	accepted, err := records.AcceptedFor(tx, req.Service, canary)
	if err != nil {
		return err
	}
	all := records.Union(accepted, requested)
	remaining := classify.Uncovered(records.Union(all, list), found)
	listHelps := len(classify.Uncovered(list, found)) < len(found)
	if listHelps && len(remaining) == 0 {
		// A check can name a difference that the list already had. Another attempt would fail again.
		all = records.Union(all, classify.Uncovered(records.AcceptList(l.rollout), found))
	}
	field := "accept"
	if len(requested) == 0 {
		field = "settings"
	}
	accept := &donav1.ControlRolloutRequest{Service: req.Service, Variant: canary, Differences: all, Reason: byAnnotation}
	deferred := l.rollingOut() && l.rollout.Deferred != 0
	switch {
	case len(all) > len(accepted):
		if r.allows(field, m.Rollouts.CheckAccept(accept), l.operatorInCharge(), l.canAccept(accept)) && !deferred {
			r.accept = accept
		}
	case len(remaining) > 0 && (listHelps || len(requested) > 0):
		r.allows(field, fmt.Errorf("%s stays rolled back, because these differences are not accepted: %s", canary, strings.Join(remaining, ",")))
	}
	return nil
}

// reviewAcceptAfterPromotion plans to accept differences of the stable variant, in a request without
// a canary. An annotation that is left from that variant's own rollout adds nothing.
func (m *Manager) reviewAcceptAfterPromotion(tx store.ReadTx, l *lineup, req *donav1.SyncVariantsRequest, r *controlReview) error {
	variant, requested := req.Stable.Name, req.Control.Accept
	if len(requested) == 0 {
		return nil
	}
	promotion := l.rollout
	if id := l.record(variant).GetRolloutId(); id != promotion.GetId() && id != "" {
		promotion = &statev1.Rollout{}
		if err := records.LoadOptional(tx, records.HistoryKey(req.Service, id), promotion); err != nil {
			return err
		}
	}
	accepted, err := records.AcceptedFor(tx, req.Service, variant)
	if err != nil {
		return err
	}
	known := accepted
	if promotion.GetSpec().GetCanaryVariant() == variant {
		known = records.Union(accepted, promotion.Accepted)
	}
	if len(records.Union(known, requested)) == len(records.Union(known)) {
		return nil
	}
	var notServing error
	if !l.servesAlone(variant) { // accepting would retry a variant that was rolled back
		notServing = errors.New(variant + " does not have all traffic")
	}
	accept := &donav1.ControlRolloutRequest{Service: req.Service, Variant: variant, Differences: records.Union(accepted, requested), Reason: byAnnotation}
	if r.allows("accept", m.Rollouts.CheckAccept(accept), l.operatorInCharge(), l.canAccept(accept), notServing) {
		r.accept = accept
	}
	return nil
}

func (l *lineup) canAccept(req *donav1.ControlRolloutRequest) error {
	switch {
	case len(classify.WithoutOwn(req.Differences)) == 0:
	case !comparegate.Selected(l.template), l.rollingOut() && !comparegate.Selected(l.rollout.Spec):
		return errors.New("the service does not use the compare gate")
	case len(l.template.FailureStatuses) > 0:
		return overrides("failure_statuses")
	}
	return nil
}
