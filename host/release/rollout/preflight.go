package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// preflightTimeout bounds the delay that a slow backend adds to a start.
	preflightTimeout = 2 * time.Second
	execProvider     = "exec"
)

// preflight tries each deciding query once and returns an error if a backend rejects one.
// Any other failure of a backend is a warning, at the query's index: the rollout will hold.
func (c *Controller) preflight(ctx context.Context, req *donav1.StartRolloutRequest) (warnings [limits.AnalysisQueries]string, err error) {
	p, ok := c.o.Analyzer.(preflighter)
	if !ok {
		return warnings, nil
	}
	ctx, cancel := context.WithTimeout(ctx, preflightTimeout+slack)
	defer cancel()
	errs := make([]error, len(req.GetAnalysis()))
	var trials sync.WaitGroup
	for i := range errs {
		q := asked(req, i)
		// The trial of a check that runs once could start its test, except with these providers.
		if q.Advisory || q.When != continuous && q.Provider != execProvider && q.Provider != defaultProvider {
			continue
		}
		trials.Go(func() {
			q.TimeoutMs = min(q.TimeoutMs, uint32(preflightTimeout.Milliseconds()))
			trial := &pluginv1.EvaluateRequest{
				Query: q, Service: req.GetService(), CanaryVariant: req.GetCanaryVariant(), StableVariant: req.GetStableVariant(),
				StepStartedAt: timestamppb.New(c.o.WallClock().Add(-time.Minute)),
			}
			c.expandQuery(trial)
			if err := p.Preflight(ctx, q.Provider, trial); errors.Is(err, errBackend) {
				warnings[i] = fmt.Sprintf("check %s will hold the rollout while %s", q.Name, text.Line(err.Error()))
			} else if err != nil {
				errs[i] = refusal.Field(fmt.Sprintf("analysis[%d]", i), "failed its preflight on host %s: %s", c.o.HostID, text.Line(err.Error()))
			}
		})
	}
	trials.Wait()
	return warnings, cmp.Or(errs...)
}

// Warnings describes the checks whose backend failed in the preflight.
func (p *Prepared) Warnings() []string { return withoutEmpty(slices.Clone(p.warnings[:])) }

// CheckWarnings describes likely mistakes in the checks of a service's template and live rollout.
func (c *Controller) CheckWarnings(tx store.ReadTx, service string) (warnings []string, err error) {
	var r statev1.Rollout
	var template *donav1.StartRolloutRequest
	if c.variants.Records != nil {
		if template, err = c.variants.Records.RolloutTemplate(tx, service); errors.Is(err, store.ErrDamaged) {
			err = nil // dona store check reports it
		}
	}
	err = cmp.Or(err, records.LoadOptional(tx, records.Key(service), &r))
	warnings = records.AcceptWarnings(&r, template.GetAccept())
	if !phaseOf(r.State).Live() {
		r.Reset()
	}
	for _, q := range slices.Concat(template.GetAnalysis(), r.Spec.GetAnalysis()) {
		warnings = append(warnings, querylint.DelayWarning(q), querylint.AfterPromotionWarning(q))
	}
	for i, warning := range r.PreflightWarnings {
		if r.StepIndex == 0 && (i >= len(r.Analysis) || r.Analysis[i].Verdict == donav1.Verdict_VERDICT_MISSING) {
			warnings = append(warnings, warning)
		}
	}
	if running(&r) {
		status, statusErr := c.statusWithoutSummary(tx, service, &r)
		warnings = append(warnings, status.GetWarnings()...)
		err = cmp.Or(err, statusErr)
	}
	slices.Sort(warnings)
	return withoutEmpty(slices.Compact(warnings)), err
}

func withoutEmpty(lines []string) []string {
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" })
}
