package rolloutcmd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/internal/querylint"
	"github.com/dodona-project/dodona/internal/reason"
	"github.com/dodona-project/dodona/internal/rehearsal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/backend"
)

// withPlainSteps replaces the schedule with steps if the request uses only what
// every host version supports. Otherwise it keeps the schedule, which an older host
// rejects instead of silently ignoring the settings that it does not know.
func withPlainSteps(r *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	plain := &donav1.StartRolloutRequest{
		StableVariant: r.StableVariant, Schedule: r.Schedule, StepSeconds: r.StepSeconds, MaxErrorPercent: r.MaxErrorPercent,
		MinRequests: r.MinRequests, Analysis: r.Analysis, Supersede: r.Supersede, Retry: r.Retry,
	}
	tolerant := func(q *donav1.AnalysisQuery) bool {
		return q.InitialDelaySeconds|q.FailureLimit|q.SkipSteps|q.IntervalSeconds|q.DelaySeconds != 0
	}
	if !proto.Equal(plain, r) || slices.ContainsFunc(r.Analysis, tolerant) {
		return r
	}
	for _, step := range r.Schedule {
		if step.BasisPoints == 0 || step.BasisPoints%100 != 0 || step.Seconds != 0 || step.Approval {
			return r
		}
		plain.Steps = append(plain.Steps, step.BasisPoints/100)
	}
	plain.Schedule = nil
	return plain
}

// explainOldHost rewords the errors with which older hosts reject a schedule or the compare gate.
func explainOldHost(c *cliapp.Conn, err error) error {
	if errors.Is(err, reason.NoSteps) {
		return cliapp.Failf("UNIMPLEMENTED", "the host at %s runs 0.1.0, which supports only whole-percent --steps, --step, --max-error, --min-requests and basic checks; upgrade it or remove the other settings", c.Target)
	}
	if errors.Is(err, reason.NoCompareGate) {
		return cliapp.Failf("UNIMPLEMENTED", "the host at %s does not support --gate compare, which requires 0.4.0; upgrade the host or use --gate sequential", c.Target)
	}
	return err
}

// recentSettings names the settings of r that hosts up to 0.2.0 would ignore.
func recentSettings(r *donav1.StartRolloutRequest) (names []string) {
	if r == nil {
		return nil
	}
	used := map[string]bool{
		"--warmup": r.WarmupSeconds != 0, "--route": len(r.Routes) > 0, "--no-traffic": r.NoTraffic,
		"--min-capacity": r.MinCapacityPercent != nil, "--standby": r.StandbySeconds != nil,
	}
	for _, q := range r.Analysis {
		config := q.GetConfig().GetFields()
		text := q.GetQuery() + config["numerator"].GetStringValue() + config["denominator"].GetStringValue()
		expanded, err := backend.Expand(text, backend.Placeholders(nil, time.Now()), nil)
		used["placeholders"] = used["placeholders"] || expanded != text || err != nil && querylint.RejectsUnknownPlaceholders(q.GetProvider())
		used["--when"] = used["--when"] || q.GetWhen() != donav1.AnalysisQuery_WHEN_UNSPECIFIED
		used["--advisory"] = used["--advisory"] || q.GetAdvisory()
	}
	for name, set := range used {
		if set {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// requireSupport fails if the host would ignore a setting of r, which may be nil. The hosts
// that know these settings are those that implement WatchVariant.
func requireSupport(c *cliapp.Conn, service string, r *donav1.StartRolloutRequest) error {
	if i := slices.IndexFunc(r.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return q.AfterPromotionSeconds > 0 }); i >= 0 {
		return requireAfterPromotion(c, service, r.Analysis[i])
	}
	if slices.ContainsFunc(r.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return q.DelaySeconds > 0 }) {
		return requireDelay(c, service)
	}
	names := recentSettings(r)
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Ctx, c.Timeout)
	defer cancel()
	stream, err := donav1.NewVariantsClient(c.GRPC).WatchVariant(ctx, &donav1.WatchVariantRequest{Service: service, Variant: "any"})
	if err == nil {
		_, err = stream.Recv()
	}
	return explainProbe(c, service, err, strings.Join(names, ", "))
}

// explainProbe interprets the result of a call that only tests whether the host has a feature.
func explainProbe(c *cliapp.Conn, service string, err error, feature string) error {
	switch status.Code(err) {
	case codes.OK, codes.InvalidArgument, codes.PermissionDenied: // the start reports the cause, if it applies there
		return nil
	case codes.Unimplemented:
		return cliapp.Failf("UNIMPLEMENTED", "the host at %s is older than this CLI and does not support %s; upgrade the host", c.Target, feature)
	}
	return c.RPCError("rollout of "+service, err)
}

// requireDelay fails if the host would ignore a query's delay, which came with GetRolloutRecords.
func requireDelay(c *cliapp.Conn, service string) error {
	ctx, cancel := context.WithTimeout(c.Ctx, c.Timeout)
	defer cancel()
	_, err := donav1.NewEvaluationsClient(c.GRPC).GetRolloutRecords(ctx, &donav1.GetRolloutRecordsRequest{})
	return explainProbe(c, service, err, "a query's delay")
}

// requireAfterPromotion fails if the host would ignore that setting of q. It asks for a dry run of q
// as a check that runs once, which no host calls. Only a host that knows the setting rejects that.
func requireAfterPromotion(c *cliapp.Conn, service string, q *donav1.AnalysisQuery) error {
	once := proto.CloneOf(q)
	once.When = donav1.AnalysisQuery_WHEN_EACH_STEP
	once.IntervalSeconds, once.DelaySeconds, once.SkipSteps = 0, 0, 0
	probe := &donav1.StartRolloutRequest{Steps: []uint32{100}, StepSeconds: limits.MinStepSeconds, Analysis: []*donav1.AnalysisQuery{once}}
	ctx, cancel := context.WithTimeout(c.Ctx, c.Timeout)
	defer cancel()
	_, err := donav1.NewEvaluationsClient(c.GRPC).EvaluateChecks(ctx, &donav1.EvaluateChecksRequest{Service: service, Rollout: probe})
	if err == nil {
		err = status.Error(codes.Unimplemented, "the setting was ignored")
	}
	return explainProbe(c, service, err, "--after-promotion")
}

// warnAboutChecks reports likely mistakes in the checks of r.
func warnAboutChecks(a *cliapp.App, r *donav1.StartRolloutRequest) {
	for _, q := range r.GetAnalysis() {
		if warning := querylint.CheckWarning(q); warning != "" {
			a.Warnf("%s", warning)
		}
	}
}

// warnAboutRehearsal reports that a host has ignored --rehearse, as those up to 0.4.0 do.
func warnAboutRehearsal(a *cliapp.App, c *cliapp.Conn, r *donav1.StartRolloutRequest) {
	if !r.GetRehearse() {
		return
	}
	reply, err := c.Status(r.Service) // the next call reports an error
	isRehearsal := func(result *donav1.AnalysisResult) bool { return result.GetName() == rehearsal.CheckName }
	if err == nil && !slices.ContainsFunc(reply.GetRollout().GetAnalysis(), isRehearsal) {
		a.Warnf("the host at %s does not support --rehearse, so the rollout runs without a rehearsal; upgrade the host", c.Target)
	}
}
