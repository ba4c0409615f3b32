package rollout

import (
	"cmp"
	"fmt"
	"net"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// checkRehearsal validates the rehearse settings, and that they leave room for their check.
func checkRehearsal(req *donav1.StartRolloutRequest) error {
	for i, text := range req.GetRehearsePaths() {
		if err := rehearse.CheckPath(text); err != nil {
			return refusal.Field(fmt.Sprintf("rehearse_paths[%d]", i), "%v; got %s", err, limits.Quote(text))
		}
	}
	for i, text := range req.GetRehearseExclude() {
		if err := safepath.CheckPrefix(text); err != nil {
			return refusal.Field(fmt.Sprintf("rehearse_exclude[%d]", i), "%v; got %s", err, limits.Quote(text))
		}
	}
	if err := refusal.Check("explore", explore.CheckMode(req.GetExplore())); err != nil {
		return err
	}
	if err := refusal.Check("explore_login", explore.CheckLogin(req)); err != nil {
		return err
	}
	if missing := records.BakeObstacle(req); missing != "" && req.GetBakeSeconds() > 0 {
		return refusal.Field("bake_seconds", "requires %s", missing)
	}
	hasCheck := slices.ContainsFunc(req.GetAnalysis(), rehearse.IsCheck)
	nameTaken := slices.ContainsFunc(req.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return q.GetName() == rehearse.CheckName })
	switch {
	case !req.GetRehearse(), hasCheck:
	case nameTaken:
		return refusal.Field("rehearse", "adds the check %q, but another check has that name", rehearse.CheckName)
	case len(req.Analysis) >= limits.AnalysisQueries:
		return refusal.Field("rehearse", "adds a check, but there are already %d", limits.AnalysisQueries)
	}
	return nil
}

// rehearsalInput returns nil for a rollout that does not rehearse. The paths, explore and inspect
// in the service's template also apply to a rollout that an operator starts, and to a dry run.
func (c *Controller) rehearsalInput(tx store.ReadTx, service string, spec *donav1.StartRolloutRequest) (*pluginv1.Rehearsal, error) {
	if !spec.GetRehearse() {
		return nil, nil
	}
	if c.variants.Records != nil {
		template, templateErr := c.variants.Records.RolloutTemplate(tx, service)
		history, err := c.variants.Records.VariantHistory(tx, service)
		if err := cmp.Or(templateErr, err); err != nil {
			return nil, err
		}
		spec = proto.CloneOf(spec)
		spec.RehearsePaths = union(spec.RehearsePaths, template.GetRehearsePaths())
		spec.RehearseExclude = union(spec.RehearseExclude, template.GetRehearseExclude())
		spec.Explore = cmp.Or(spec.Explore, template.GetExplore())
		spec.ExplorePages = cmp.Or(spec.ExplorePages, template.GetExplorePages())
		spec.Inspect = cmp.Or(spec.Inspect, new(records.Inspects(nil, template, history)))
	}
	list, listErr := pages.List(tx, service, spec)
	accepted, acceptedErr := records.Accepted(tx, service, spec.CanaryVariant)
	mode, limit, exploreErr := pages.RegisteredExplore(tx, service)
	in := rehearse.Input(spec, list, accepted)
	in.SuccessStatuses, in.FailureStatuses = limits.HTTPStatuses(spec.SuccessStatuses), limits.HTTPStatuses(spec.FailureStatuses)
	in.Explore = cmp.Or(in.Explore, mode)
	in.ExplorePages = cmp.Or(in.ExplorePages, limit)
	return in, cmp.Or(listErr, acceptedErr, exploreErr)
}

// addMTLSAddresses marks those of a request's addresses that a rehearsal must reach with mTLS. It
// removes those that lack mTLS although the service requires it.
func (c *Controller) addMTLSAddresses(tx store.ReadTx, req *pluginv1.EvaluateRequest) error {
	if req.Rehearsal == nil || c.variants.Fleet == nil {
		return nil
	}
	advertised, forbidden := map[string]bool{}, map[string]bool{}
	for _, variant := range []string{req.CanaryVariant, req.StableVariant} {
		instances, err := c.variants.Fleet.Instances(tx, req.Service, variant)
		if err != nil {
			return err
		}
		for _, instance := range instances {
			host, port, err := net.SplitHostPort(instance.GetEndpoint().GetAddress())
			if err != nil {
				continue
			}
			address := net.JoinHostPort(host, port) // as in the request
			advertised[address] = advertised[address] || instance.Endpoint.Mtls
			forbidden[address] = forbidden[address] || instance.LacksMtls
		}
	}
	isForbidden := func(address string) bool { return forbidden[address] && !advertised[address] }
	req.CanaryAddresses = slices.DeleteFunc(req.CanaryAddresses, isForbidden)
	req.StableAddresses = slices.DeleteFunc(req.StableAddresses, isForbidden)
	req.Rehearsal.MtlsAddresses = slices.DeleteFunc(union(req.CanaryAddresses, req.StableAddresses), func(address string) bool { return !advertised[address] })
	return nil
}

func union(first, second []string) []string {
	inFirst := func(text string) bool { return slices.Contains(first, text) }
	return slices.Concat(first, slices.DeleteFunc(slices.Clone(second), inFirst))
}

// rehearsal interprets a result of the rehearsal's plugin.
func (r Result) rehearsal() verdict.Rehearsal {
	if r.Took.Verdict != Pass {
		return verdict.Rehearsal{}
	}
	return verdict.Rehearsal{Pages: int(r.Took.Value), Detail: r.Took.Detail}
}
