package comparison

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// explainedByMistakes reports whether one user's mistakes explain the worst finding, and nothing else
// is suspected.
func explainedByMistakes(c *donav1.Comparison, worst finding) bool {
	for _, route := range c.GetFailedRoutes() {
		if !mayBeMistakes(route) && failedRouteConcern(c, route) != NoConcern {
			return false
		}
	}
	if worst.kind == onlyFailed {
		return true
	}
	if worst.kind != higherRate || worst.traffic == c.GetUnidentified() {
		return false
	}
	// The rate tests count a user again in each draw, so one user can look like several clients.
	affected := find(c.GetAll().GetCanary(), worst.symptom)
	if !fewRejectionsOfOneUser(worst.symptom, affected.GetVisitors(), affected.GetRequests()) {
		return false
	}
	// A higher rate is worth the full wait if a route keeps working on stable, and only there.
	if slices.ContainsFunc(c.GetFailedRoutes(), usedOnStable) {
		return false
	}
	otherSymptoms := proto.CloneOf(c)
	otherSymptoms.Accepted = append(otherSymptoms.Accepted, worst.symptom.String())
	return worstFinding(otherSymptoms).concern == NoConcern && worstPairs(c).concern == NoConcern
}

// mayBeMistakes reports whether one user may have entered a few wrong passwords or invalid forms.
func mayBeMistakes(f *donav1.FailedRoute) bool {
	return fewRejectionsOfOneUser(classify.ParseSymptom(f.GetSymptom()), uint64(f.GetClients()), uint64(f.GetFailures()))
}

func fewRejectionsOfOneUser(s classify.Symptom, users, rejections uint64) bool {
	return mayBlock(s) && users == 1 && rejections < 2*provingFailures
}
