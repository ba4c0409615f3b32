package rehearse

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// Provider is the name of the plugin.
	Provider = "dona-rehearsal"
	// CheckName distinguishes the rehearsal from a check of a user's plugin with the same name.
	CheckName = "built-in rehearsal"

	// TimeLimit bounds a rehearsal, apart from the rollout's warm-up, of which MaxWarmup counts.
	TimeLimit = 10 * time.Minute
	MaxWarmup = 20 * time.Minute
)

// IsCheck reports whether a check is the rehearsal.
func IsCheck(q *donav1.AnalysisQuery) bool {
	return q.GetProvider() == Provider && q.GetName() == CheckName
}

// WithCheck returns a rollout's settings with the check that its rehearse setting stands for.
// It does not modify r.
func WithCheck(r *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	if !r.GetRehearse() || slices.ContainsFunc(r.Analysis, IsCheck) {
		return r
	}
	timeout := TimeLimit + min(time.Duration(r.WarmupSeconds)*time.Second, MaxWarmup) + time.Minute
	r = proto.CloneOf(r)
	check := &donav1.AnalysisQuery{
		Name: CheckName, Provider: Provider, NoMaxValue: true,
		When: donav1.AnalysisQuery_WHEN_BEFORE_TRAFFIC, TimeoutMs: uint32(timeout.Milliseconds()),
	}
	if r.ExploreLogin != nil {
		check.Config = &structpb.Struct{Fields: map[string]*structpb.Value{secretKey: structpb.NewStringValue(secretOf(r.Service))}}
	}
	r.Analysis = append(r.Analysis, check)
	return r
}

// secretKey is the setting of the plugin that refers to the login's secret.
const secretKey = "login_secret"

func secretOf(service string) string { return "secret:" + service }

// HasOwnSecret reports whether a check refers to the secret of a service. No other one may be sent
// to its endpoints, even if an admin wrote the check.
func HasOwnSecret(q *donav1.AnalysisQuery, service string) bool {
	return q.GetConfig().GetFields()[secretKey].GetStringValue() == secretOf(service)
}
