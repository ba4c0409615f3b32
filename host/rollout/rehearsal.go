package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/domain/pages"
	"github.com/dodona-project/dodona/host/internal/domain/verdict"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// checkRehearsal validates the rehearse settings, and that they leave room for their check.
func checkRehearsal(req *donav1.StartRolloutRequest) error {
	for i, text := range req.GetRehearsePaths() {
		if _, err := safepath.ParseURL(text); err != nil {
			return refusal.Field(fmt.Sprintf("rehearse_paths[%d]", i), "%v; got %s", err, limits.Quote(text))
		}
		if strings.HasSuffix(text, "*") {
			return refusal.Field(fmt.Sprintf("rehearse_paths[%d]", i), "must name one page, without a wildcard; got %s", limits.Quote(text))
		}
	}
	for i, text := range req.GetRehearseExclude() {
		if err := safepath.CheckPrefix(text); err != nil {
			return refusal.Field(fmt.Sprintf("rehearse_exclude[%d]", i), "%v; got %s", err, limits.Quote(text))
		}
	}
	hasCheck := slices.ContainsFunc(req.GetAnalysis(), rehearsal.IsCheck)
	nameTaken := slices.ContainsFunc(req.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return q.GetName() == rehearsal.CheckName })
	switch {
	case !req.GetRehearse(), hasCheck:
	case nameTaken:
		return refusal.Field("rehearse", "adds the check %q, but another check has that name", rehearsal.CheckName)
	case len(req.Analysis) >= limits.AnalysisQueries:
		return refusal.Field("rehearse", "adds a check, but there are already %d", limits.AnalysisQueries)
	}
	return nil
}

// rehearsalInput returns nil for a rollout that does not rehearse. The paths in the service's
// template also apply to a rollout that an operator starts, and to a dry run.
func (c *Controller) rehearsalInput(tx store.ReadTx, service string, spec *donav1.StartRolloutRequest) (*pluginv1.Rehearsal, error) {
	if !spec.GetRehearse() {
		return nil, nil
	}
	if c.variants.Records != nil {
		template, err := c.variants.Records.RolloutTemplate(tx, service)
		if err != nil {
			return nil, err
		}
		spec = proto.CloneOf(spec)
		spec.RehearsePaths = union(spec.RehearsePaths, template.GetRehearsePaths())
		spec.RehearseExclude = union(spec.RehearseExclude, template.GetRehearseExclude())
	}
	list, listErr := pages.List(tx, service, spec)
	accepted, acceptedErr := rollouts.Accepted(tx, service, spec.CanaryVariant)
	if spec.MaxLatencyMs > 0 || spec.MaxLatencyRatio > 0 { // an explicit limit replaces the comparison
		accepted = append(accepted, classify.Slow.String())
	}
	in := &pluginv1.Rehearsal{Pages: list, Exclude: spec.RehearseExclude, Accepted: accepted, WarmupSeconds: spec.WarmupSeconds}
	in.SuccessStatuses, in.FailureStatuses = httpStatuses(spec.SuccessStatuses), httpStatuses(spec.FailureStatuses)
	return in, cmp.Or(listErr, acceptedErr)
}

// httpStatuses expands entries such as 4xx, and leaves out gRPC codes.
func httpStatuses(texts []string) (statuses []uint32) {
	const lowest, highest = 100, 599
	for _, text := range texts {
		r, valid := limits.ParseStatus(text)
		for status := max(r.Low, lowest); valid && status <= min(r.High, highest); status++ {
			statuses = append(statuses, uint32(status))
		}
	}
	slices.Sort(statuses)
	return slices.Compact(statuses)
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
