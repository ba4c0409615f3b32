package rollout

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// DryRunRequests returns what each check of a valid spec would be sent now, with its query not
// yet expanded. If the canary is being rolled out, that is the current step, and otherwise the
// last minute. The variant that serves stands in for one that spec does not name.
func (c *Controller) DryRunRequests(tx store.ReadTx, spec *donav1.StartRolloutRequest) (requests []*pluginv1.EvaluateRequest, err error) {
	spec = rehearse.WithCheck(spec)
	var current statev1.Rollout
	serving, err := c.servingVariant(tx, spec.Service)
	if err := cmp.Or(err, records.LoadOptional(tx, records.Key(spec.Service), &current)); err != nil {
		return nil, err
	}
	_, corrupt := stateOf(&current)
	live := corrupt == nil && running(&current)
	if live {
		serving = current.Spec.StableVariant
	}
	r := &statev1.Rollout{Id: "dry-run", Spec: proto.CloneOf(spec), State: Progressing.proto()}
	r.Spec.CanaryVariant, r.Spec.StableVariant = cmp.Or(spec.CanaryVariant, serving), cmp.Or(spec.StableVariant, serving)
	load := c.lastMinute
	if live = live && current.Spec.CanaryVariant == spec.CanaryVariant; live {
		r, load = &current, callcounts.LoadCounts
	}
	counts, err := load(tx, spec.Service, r)
	if err != nil {
		return nil, err
	}
	shared, err := c.stepRequest(tx, spec.Service, r, counts)
	if err != nil {
		return nil, err
	}
	declared, err := c.declared(tx, spec.Service)
	if err != nil {
		return nil, err
	}
	if shared.Site, err = pages.Origin(tx, spec.Service, spec.RehearsePaths...); err != nil {
		return nil, err
	}
	shared.Rehearsal, err = c.rehearsalInput(tx, spec.Service, spec)
	if in := shared.Rehearsal; in != nil {
		in.Accepted = records.Union(in.Accepted, spec.Accept, declared)
	}
	canary, canaryErr := c.variants.Addresses(tx, spec.Service, r.Spec.CanaryVariant)
	stable, stableErr := c.variants.Addresses(tx, spec.Service, r.Spec.StableVariant)
	shared.DryRun, shared.CanaryAddresses, shared.StableAddresses = true, canary, stable
	mtlsErr := c.addMTLSAddresses(tx, shared)
	for i, q := range spec.Analysis {
		req := proto.CloneOf(shared)
		if req.Query = asked(spec, i); !live {
			req.StepStartedAt = timestamppb.New(c.o.WallClock().Add(-units.Seconds(callcounts.WindowSeconds + q.DelaySeconds)))
		}
		requests = append(requests, req)
	}
	return requests, cmp.Or(err, canaryErr, stableErr, mtlsErr)
}

// servingVariant returns the variant with the most traffic, or "" if the service has none.
func (c *Controller) servingVariant(tx store.ReadTx, service string) (string, error) {
	w, _, err := c.o.Service.Weights(tx, service)
	if len(w.GetWeights()) > 0 {
		return slices.MaxFunc(w.Weights, func(a, b *donav1.VariantWeight) int { return cmp.Compare(a.Weight, b.Weight) }).Variant, err
	}
	if err != nil || c.variants.Records == nil {
		return "", err
	}
	registered, err := c.variants.Records.Variants(tx, service)
	return cmp.Or(registered...), err
}

func (c *Controller) lastMinute(tx store.ReadTx, service string, r *statev1.Rollout) (*statev1.StepCounts, error) {
	traffic, err := callcounts.LoadTraffic(tx, service, r, nil, c.o.WallClock())
	return &statev1.StepCounts{Canary: traffic.Last60.Canary, Stable: traffic.Last60.Stable}, err
}
