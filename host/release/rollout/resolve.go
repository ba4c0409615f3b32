package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Resolution is an operator's request, completed from the service's stored settings and the
// host's defaults.
type Resolution struct {
	Request      *donav1.StartRolloutRequest
	StoredChecks []*donav1.AnalysisQuery // those of Request that the caller did not supply
	Notes        []string                // for the operator
}

// Resolve completes a request that has overrides. Any other keeps its settings.
func (c *Controller) Resolve(ctx context.Context, service string, req *donav1.StartRolloutRequest) (Resolution, error) {
	if req.GetOverrides() == nil {
		return Resolution{Request: req}, nil
	}
	if err := checkOverrides(req); err != nil {
		return Resolution{}, err
	}
	validName := limits.Service(service) == nil // Start rejects any other
	if c.variants.Records == nil || !validName {
		return resolve(nil, req), nil
	}
	var template *donav1.StartRolloutRequest
	err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		template, err = c.variants.Records.RolloutTemplate(tx, service)
		return err
	})
	r := resolve(template, req)
	if errors.Is(err, store.ErrDamaged) { // it must not prevent an operator's rollout
		r.notef("the stored rollout settings are corrupt, so the defaults apply")
		return r, nil
	}
	return r, err
}

func checkOverrides(req *donav1.StartRolloutRequest) error {
	known := []string{"steps", "max_error_fraction", limits.ChecksField}
	for _, s := range limits.RolloutSettings(req) {
		known = append(known, s.Field)
	}
	for _, path := range req.Overrides.Paths {
		if !slices.Contains(known, path) {
			return refusal.Field("overrides", "has %s, which is not a rollout setting", limits.QuoteOrEmpty(path))
		}
	}
	if limits.Overrides(req, "max_error_fraction") && !limits.Overrides(req, limits.MaxErrorField) {
		return refusal.Field("overrides", "has max_error_fraction, which requires max_error_percent")
	}
	return nil
}

func resolve(template, req *donav1.StartRolloutRequest) Resolution {
	var r Resolution
	stored := limits.WrittenSettings(Manual(template))
	req = proto.CloneOf(req)
	if !limits.Overrides(req, limits.ChecksField) {
		req.Analysis = nil
	}
	for _, q := range req.Analysis {
		q.DelaySeconds = cmp.Or(q.DelaySeconds, querylint.DefaultDelaySeconds(q))
	}
	applied, replaced := r.addStoredChecks(stored, req)
	r.Request = limits.ResolveRollout(stored, req)
	if r.Request.GetBakeSeconds() > 0 && records.BakeObstacle(r.Request) != "" && !limits.Overrides(req, "bake_seconds") {
		r.Request.BakeSeconds = nil // the request has turned off what it depends on, and no flag sets it
	}
	if limits.Overrides(req, limits.MaxErrorField) {
		r.applyErrorLimit()
	}
	r.describe(stored, applied, replaced)
	r.Request.Overrides = nil
	return r
}

// Manual returns a template's settings for a rollout that an operator starts, or nil for nil. If the
// service has automatic rollouts, the replaced variant is still retired.
func Manual(template *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	r := proto.CloneOf(template)
	if r.GetAuto() {
		r.Auto = false
		r.StandbySeconds = cmp.Or(r.StandbySeconds, new(uint32(DefaultStandbySeconds)))
	}
	return r
}

// addStoredChecks keeps each stored check that the request does not replace by name, so that adding
// a check never removes another. The request's checks stay first, because errors refer to them by index.
func (r *Resolution) addStoredChecks(stored, req *donav1.StartRolloutRequest) (applied, replaced []string) {
	for _, q := range stored.GetAnalysis() {
		label := "the check " + limits.Quote(q.Name)
		if slices.ContainsFunc(req.Analysis, func(own *donav1.AnalysisQuery) bool { return own.GetName() == q.Name }) {
			replaced = append(replaced, label)
			continue
		}
		applied = append(applied, label)
		r.StoredChecks = append(r.StoredChecks, q)
	}
	req.Analysis = slices.Concat(req.Analysis, r.StoredChecks)
	limits.Override(req, limits.ChecksField)
	return applied, replaced
}

// applyErrorLimit keeps a sequential check's own limit from relaxing the request's max_error. Such a
// test cannot use 0, so that value selects the check's limit.
func (r *Resolution) applyErrorLimit() {
	limit := float64(verdict.LimitOf(r.Request).BasisPoints()) / units.PerPercent
	for _, q := range r.Request.Analysis {
		own := q.GetConfig().GetFields()[verdict.SequentialLimit].GetNumberValue()
		if verdict.IsSequential(q) && limit > 0 && own > limit {
			r.notef("check %s sets config.limit to %g; using the stricter max_error of %g", limits.Quote(q.Name), own, limit)
			delete(q.Config.Fields, verdict.SequentialLimit)
		}
	}
}

// describe reports which stored settings apply, and which the request has replaced.
func (r *Resolution) describe(stored *donav1.StartRolloutRequest, appliedChecks, replacedChecks []string) {
	var applied, replaced []string
	for _, s := range limits.ChosenSettings(stored) {
		label := s.Key
		if s.Key == "steps" && slices.ContainsFunc(stored.Schedule, (*donav1.RolloutStep).GetApproval) {
			label = "steps with an approval"
		}
		if limits.SameSetting(stored, r.Request, s.Field) {
			applied = append(applied, label)
		} else {
			replaced = append(replaced, label)
		}
	}
	if applied = append(applied, appliedChecks...); len(applied) > 0 {
		r.notef("these stored rollout settings apply: %s", strings.Join(applied, ", "))
	}
	if replaced = append(replaced, replacedChecks...); len(replaced) > 0 {
		r.notef("this rollout overrides these stored settings: %s", strings.Join(replaced, ", "))
	}
}

func (r *Resolution) notef(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}
