package summary

import (
	"slices"

	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/coverage"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// awaitedBoundary describes a rollout that waits for its canary to run in every boundary, or for
// its callers to use mTLS.
func (in *Input) awaitedBoundary() *finding {
	awaited := in.awaitedChecks()
	at := slices.IndexFunc(awaited, func(c *donav1.AnalysisResult) bool {
		return (c.Name == verdict.BoundariesName || c.Name == verdict.MTLSName) && c.Provider == verdict.Provider
	})
	gathersEvidence := in.inStep() && len(awaited) > 1
	if !in.live() || at < 0 || gathersEvidence {
		return nil
	}
	headline, advice := awaited[at].Detail, "Start "+in.canary()+" there, and the release continues"
	if awaited[at].Name == verdict.MTLSName {
		headline, advice = "the promotion waits for callers without mTLS", awaited[at].Detail
	}
	return &finding{
		level: notice, variant: in.canary(), headline: headline, attention: true, evidence: in.compared(),
		now: []string{in.serving(), advice}, actions: []*action{in.abort()},
	}
}

// boundaryOnStandby describes a boundary that has only a replaced variant after a release.
func (in *Input) boundaryOnStandby() *finding {
	ended := !in.live() && !in.Past && in.current() != ""
	if !ended || in.Rolling || in.Exception == "" {
		return nil
	}
	return &finding{
		level: warning, variant: in.current(), headline: in.current() + " has no endpoint in " + coverage.Name(in.Boundaries), attention: true,
		now: []string{in.serving(), in.Exception + " does not retire until " + in.current() + " runs there"},
	}
}
