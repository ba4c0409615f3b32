package apply

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// InvalidFiles is the error for files with problems.
type InvalidFiles []*donav1.FileProblem

func (InvalidFiles) Error() string { return "the files are invalid" }

// A Trial is what a dry run can try for one service.
type Trial struct {
	Rollout *donav1.StartRolloutRequest // the canary is the file's variant, and may be empty

	Probe    *donav1.SetServicePolicyRequest // nil if the service would have none
	NewProbe bool                            // the file changes it
}

// Trials returns the rollout that each service in files would start, and its probe. The caller
// authorizes the results.
func (a *Applier) Trials(ctx context.Context, caller Caller, files []*donav1.ServiceFile) (trials []Trial, err error) {
	r := &run{Applier: a, caller: caller, request: &donav1.ApplyRequest{Files: files}, dryRun: true}
	if err := checkRequest(r.request); err != nil {
		return nil, err
	}
	docs, err := parse(files)
	if err != nil {
		return nil, err
	}
	if problems := problemsOf(docs); len(problems) > 0 {
		return nil, InvalidFiles(problems)
	}
	for _, d := range slices.DeleteFunc(docs, func(d *document) bool { return d.service == "" }) {
		p := &plan{run: r, doc: d, result: &donav1.ServiceChanges{}}
		if err := caller.CheckService(d.service); err != nil {
			return nil, err
		}
		if err := a.Store.View(ctx, func(tx store.ReadTx) (err error) {
			p.base, err = r.load(tx, d.service)
			return err
		}); err != nil {
			return nil, err
		}
		stored := p.base.spec()
		p.resolveTemplate(stored)
		if len(d.problems) > 0 {
			return nil, InvalidFiles(problemsOf(docs))
		}
		if err := p.tryNewStrategy(ctx, stored); err != nil {
			return nil, err
		}
		req := rollout.Manual(p.template(stored))
		req.Service = d.service
		if err := p.locateInvalidCheck(ctx, req); err != nil {
			return nil, err
		}
		if !p.onlyObserved() {
			req.CanaryVariant = d.variant
		}
		trial, probe := Trial{Rollout: req}, stored.probe
		trial.NewProbe = d.probe != nil && !d.probe.equals(probe) && !d.probe.equals(a.redacted(stored).probe)
		if trial.NewProbe {
			probe = d.probe
		}
		if probe != nil && probe.name != noProbe {
			trial.Probe = &donav1.SetServicePolicyRequest{Service: d.service, Probe: probe.name, ProbeConfig: probe.config}
		}
		trials = append(trials, trial)
	}
	return trials, nil
}

// locateInvalidCheck returns InvalidFiles if a plugin rejects one of the checks, so that the error has
// a line and the file's terms. The dry run reports any other error.
func (p *plan) locateInvalidCheck(ctx context.Context, req *donav1.StartRolloutRequest) error {
	if p.caller.Authorize == nil || p.caller.Authorize(req) != nil {
		return nil //nolint:nilerr // the dry run reports it
	}
	err := p.checkPlugins(ctx, req)
	if !refusal.Is(err, refusal.Invalid) {
		return nil
	}
	if err := p.doc.report(err, "rollout"); err != nil {
		return err
	}
	return InvalidFiles(problemsOf([]*document{p.doc}))
}

// tryNewStrategy returns InvalidFiles if the file changes the strategy to an unusable one. Only a
// caller that may make that change causes a call to the plugin.
func (p *plan) tryNewStrategy(ctx context.Context, stored *spec) error {
	next := p.doc.strategy
	if next == nil || p.caller.Authorize == nil {
		return nil
	}
	if next.equals(stored.strategy) || next.equals(p.redacted(stored).strategy) {
		return nil
	}
	request := &donav1.SetServicePolicyRequest{Service: p.doc.service, Strategy: next.name, StrategyConfig: next.config}
	err := p.caller.Authorize(request)
	if err == nil {
		err = p.checkPlugins(ctx, request)
	}
	if !errors.Is(err, planner.ErrUnusable) {
		return nil // applying the file reports any other error
	}
	if err := p.doc.report(err, "policy", "strategy"); err != nil {
		return err
	}
	return InvalidFiles(problemsOf([]*document{p.doc}))
}

func (p *plugin) equals(other *plugin) bool {
	return other != nil && p.name == other.name && proto.Equal(p.config, other.config)
}
