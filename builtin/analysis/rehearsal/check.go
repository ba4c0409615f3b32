// Package rehearsal is the analysis plugin that requests the same pages from stable and the canary
// before any visitor reaches the canary. A difference is a property that stable has, and that an
// endpoint of the canary lacks on every attempt. Values never decide that.
//
// Package discover finds the pages, fetch requests them, markup reads each into a document, rules
// compares two views of any page, and report has the result. This package schedules them, as
// run.compareAll shows. A page's way is the same at any depth:
//
//  1. The siteMap learns of it from a link or a sitemap, unless it is listed or remembered.
//  2. The crawl requests it once. Listed, remembered and representative pages skip this step.
//  3. The comparer collects what rules.Compare needs, and calls it.
//  4. The confirmation repeats that until a loss has lasted, or has gone.
//  5. ledger.settle gives it its outcome, and findings notes what else has changed.
//  6. The summary writes the reply and the report.
package rehearsal

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// Provider is the name of the plugin.
	Provider = "dona-rehearsal"
	// CheckName distinguishes the rehearsal from a check of a user's plugin with the same name.
	CheckName = "built-in rehearsal"

	// timeLimit bounds a rehearsal, apart from the rollout's warm-up, of which maxWarmup counts.
	timeLimit = 10 * time.Minute
	maxWarmup = 20 * time.Minute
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
	timeout := timeLimit + min(time.Duration(r.WarmupSeconds)*time.Second, maxWarmup) + time.Minute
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

// AllDifferences returns the entries of an accept list that cover everything in a breach's evidence.
func AllDifferences(evidence []byte) []string { return report.AcceptEntries(evidence) }

// HasLostContent reports whether the first page in a breach's evidence shows something else, although
// its symptom is about its assets.
func HasLostContent(evidence []byte) bool { return report.HasLostContent(evidence) }
