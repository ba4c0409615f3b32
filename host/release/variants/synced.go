package variants

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func revisionDigest(req *donav1.SyncVariantsRequest) []byte {
	digest := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", req.Revision, req.Stable.GetName(), req.Canary.GetName()))
	return digest[:]
}

// Sync follows a controller's rolling update. It acts once on each revision, so that polling does
// not undo what an operator does.
func (m *Manager) Sync(tx store.Tx, actor string, req *donav1.SyncVariantsRequest) error {
	if err := m.recordUpdate(tx, actor, req); err != nil {
		return err
	}
	return m.applyControl(tx, actor, req)
}

// SyncedStatus returns the status of a rolling update's canary, or else of its stable variant. It
// also reports whether the host has already done all that req asks for.
func (m *Manager) SyncedStatus(tx store.ReadTx, req *donav1.SyncVariantsRequest) (status *donav1.VariantStatus, current bool, err error) {
	l, err := m.loadLineup(tx, req.Service)
	if err != nil {
		return nil, false, err
	}
	control, controlErr := m.reviewControl(tx, l, req)
	status, err = m.Status(tx, req.Service, cmp.Or(req.Canary, req.Stable).Name)
	if err := cmp.Or(controlErr, err); err != nil {
		return nil, false, err
	}
	status.Rejected = control.rejected
	if r := status.Rollout; r.GetId() == l.rollout.GetId() && len(r.GetSummary().GetDetails()) > 0 { // they may be about the stable variant
		if status.Rollout, err = m.Rollouts.StatusForController(tx, req.Service, l.rollout); err != nil {
			return nil, false, err
		}
	}
	if err := m.addLaterWarnings(tx, l, req, status.Rollout); err != nil {
		return nil, false, err
	}
	// A deferred rollback is still a verdict. Otherwise the controller would treat a rejected
	// version as a canary again whenever the stable pods are missing.
	if req.Canary != nil && status.State == donav1.VariantStatus_STATE_ROLLING_OUT {
		status.Outcome = outcomeOf[l.rollout.Deferred]
	}
	recorded := bytes.Equal(l.Synced[req.Source], revisionDigest(req)) && (req.Canary == nil || proto.Equal(l.Updates[req.Source], req))
	ignored := req.Skipped && !l.template.GetAuto()
	return status, recorded && !control.pending() || ignored, nil
}

// addLaterWarnings completes the status of a stable variant's rollout. If a later rollout has failed,
// the warnings about the variant that serves are in the status of that one.
func (m *Manager) addLaterWarnings(tx store.ReadTx, l *lineup, req *donav1.SyncVariantsRequest, st *donav1.RolloutStatus) error {
	isPast := req.Canary == nil && st != nil && st.Id != l.rollout.GetId()
	if !isPast || len(l.Suspicions.GetWarnings()) == 0 {
		return nil
	}
	latest, err := m.Rollouts.StatusForController(tx, req.Service, l.rollout)
	if err == nil && latest.GetSummary().GetVariant() == req.Stable.Name {
		st.Warnings, st.Summary = l.Suspicions.GetWarnings(), latest.Summary
		st.TypedWarnings, st.TypedAlarms = Suspected(l.VariantHistory), slices.DeleteFunc(latest.TypedAlarms, func(a *donav1.Alert) bool {
			return a.Kind != donav1.Alert_KIND_SUCCESSOR_FAILING // any other is about the later rollout
		})
	}
	return err
}

// recordUpdate saves a request, and acts on a new revision or new settings.
func (m *Manager) recordUpdate(tx store.Tx, actor string, req *donav1.SyncVariantsRequest) error {
	l, err := m.loadLineup(tx, req.Service)
	if err != nil {
		return err
	}
	revised, previous := !bytes.Equal(l.Synced[req.Source], revisionDigest(req)), l.Updates[req.Source].GetControl()
	err = m.editVariants(tx, req.Service, func(h history) {
		h.noteUpdate(req)
		if revised {
			h.noteSynced(req)
		}
	})
	if err != nil || !revised && proto.Equal(previous, req.Control) {
		return err
	}
	control, err := m.reviewControl(tx, l, req)
	if err != nil {
		return err
	}
	if err := m.Audit.Append(tx, req.Service, audit.Entry{Kind: "variant.sync", Actor: actor, Detail: map[string]string{
		"stable": req.Stable.Name, "canary": req.Canary.GetName(), "image": cmp.Or(req.Canary, req.Stable).Image,
		"settings": text.Line(req.Control.GetSettings()), "rejected": audit.Value(slices.Sorted(maps.Keys(control.rejected))),
	}}); err != nil {
		return err
	}
	if revised {
		return m.follow(tx, actor, req.Service, req.Stable.Name, req.Canary.GetName())
	}
	return m.restartWithSettings(tx, actor, l, req, previous.GetSettings())
}

func (h history) noteUpdate(req *donav1.SyncVariantsRequest) {
	if h.Updates == nil {
		h.Updates = map[string]*donav1.SyncVariantsRequest{}
	}
	h.Updates[req.Source] = req
	if req.Canary == nil {
		delete(h.Updates, req.Source)
	}
}

// mergeCappedSteps ends the default steps at the canary's share of the pods, because the later ones
// would only repeat it. Chosen steps stay, as do those on which an approval or a check depends.
func mergeCappedSteps(req *donav1.StartRolloutRequest, limit uint32) {
	if limit != 0 && verdict.PlanOf(req).DefaultPace() && !verdict.DecidesWithoutTraffic(req) {
		req.ShareLimit = limit
	}
}

// noteSynced makes the request's variants the newest, and cancels the rollouts that earlier
// requests queued.
func (h history) noteSynced(req *donav1.SyncVariantsRequest) {
	for _, v := range h.Variants {
		if v.Rolling && v.Stage == waiting {
			h.keep(v.Variant)
		}
	}
	for _, synced := range []*donav1.SyncedVariant{req.Stable, req.Canary} {
		if synced != nil {
			v := h.keep(synced.Name)
			v.Rolling, v.Image, v.Gated = true, synced.Image, synced == req.Canary
			at := h.index(v.Variant)
			h.Variants = append(slices.Delete(h.Variants, at, at+1), v)
		}
	}
	if h.Synced == nil {
		h.Synced = map[string][]byte{}
	}
	h.Synced[req.Source] = revisionDigest(req)
}

// follow gives the traffic to stable, and queues canary unless it is empty.
func (m *Manager) follow(tx store.Tx, actor, service, stable, canary string) error {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return err
	}
	if l.quarantined(stable) != nil { // its pods replace all others regardless
		if err := m.Rollouts.Lift(tx, actor, service, stable, "its controller made it the stable variant"); err != nil {
			return err
		}
	}
	spec := l.rollout.GetSpec()
	sameStable := l.rollingOut() && spec.StableVariant == stable
	switch {
	case sameStable && spec.CanaryVariant == canary, l.servesAlone(canary):
		return nil
	case sameStable && l.rollout.Deferred != 0 && canary != "": // the next rollout keeps whichever can serve
	case sameStable && canary != "":
		err = m.Rollouts.Supersede(tx, actor, service, "superseded by "+canary)
	case sameStable && l.rollout.Deferred == 0:
		err = m.Rollouts.Abort(tx, actor, service, "the workload was reverted to "+stable)
	case sameStable && l.record(spec.CanaryVariant).GetGated(): // the deferred verdict applies when stable is back
	default:
		err = m.moveTraffic(tx, actor, l, stable, "")
	}
	queues := canary != "" && l.quarantined(canary) == nil && l.template.GetAuto()
	if err != nil || !queues {
		return err
	}
	return m.Queue(tx, service, canary)
}

// moveTraffic makes a variant the only one with weight. The variant that it replaces keeps
// serving in proportion to its endpoints. note is appended to the recorded reason.
func (m *Manager) moveTraffic(tx store.Tx, actor string, l *lineup, to, note string) error {
	from := l.serving
	spec := l.rollout.GetSpec()
	switch {
	case l.rollingOut():
		from = []string{spec.StableVariant, spec.CanaryVariant}
	case len(from) == 0 && !l.template.GetAuto(): // every endpoint serves
		return nil
	case len(from) == 0:
		from = l.present
	}
	if i := slices.IndexFunc(from, func(variant string) bool { return variant != to }); i >= 0 {
		spec := &donav1.StartRolloutRequest{Service: l.service, CanaryVariant: to, StableVariant: from[i], StandbySeconds: new(uint32(DefaultStandbySeconds))}
		l.copyGate(spec)
		_, err := m.Rollouts.Switch(tx, actor, spec, "a rolling update replaces "+from[i]+" without a canary"+note)
		return err
	}
	if len(l.serving) > 0 {
		return nil
	}
	return m.Service.PutWeights(tx, l.service, []*donav1.VariantWeight{{Variant: to, Weight: 100}}, "")
}

// copyGate gives a switch without a canary the service's compare gate, so that its routes are evaluated
// as after a promotion.
func (l *lineup) copyGate(spec *donav1.StartRolloutRequest) {
	t := l.template
	if !comparegate.Selected(t) || comparegate.SelectedAsAdvisory(t) {
		return
	}
	spec.Analysis = []*donav1.AnalysisQuery{comparegate.Query()}
	spec.MaxErrorPercent, spec.MaxErrorFraction = t.MaxErrorPercent, t.MaxErrorFraction
	spec.FailureStatuses, spec.SuccessStatuses = t.FailureStatuses, t.SuccessStatuses
}
