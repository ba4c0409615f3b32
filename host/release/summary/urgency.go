package summary

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// In an outage, this many of the last minute's requests have failed, and this share of them. If only
// writes fail on a site, that is often half of its requests.
const (
	minOutageFailures = 10
	outageRate        = 0.7
)

// rank adds to a finding how the service's users fare, whichever version is the cause.
func (in *Input) rank(f *finding) {
	if in.inOutage() {
		f.level, f.failing = failed, true
	}
	failsOnBoth := in.waitsForSharedFault() && in.Recent.Bad > 0
	f.failing = f.failing || in.Outage != nil || failsOnBoth
	f.attention = f.attention || f.failing
}

// inOutage reports whether no version works for most requests. The alarm of the callers' tracker requires
// nine failures in ten, so it comes and goes at about that rate. The level must not.
func (in *Input) inOutage() bool {
	if in.blamesOneVersion() { // which is a warning, with a way back
		return false
	}
	mostFail := in.Recent.Bad >= minOutageFailures && in.Recent.Value() >= outageRate
	shared := in.allConcerns(func(c *statev1.Concern) bool {
		return failsUsers(c) && c.Shared && c.Symptom == classify.Failure.String()
	})
	isShared := len(shared) > 0 || in.waitsForSharedFault()
	return in.Outage != nil || mostFail && isShared
}

func (in *Input) blamesOneVersion() bool {
	routes := in.allConcerns(continues)
	hasOwnFault := slices.ContainsFunc(routes, func(c *statev1.Concern) bool { return !c.Shared })
	return hasOwnFault || in.Replaced != nil && len(routes) == 0
}

func (in *Input) waitsForSharedFault() bool {
	return in.live() && in.Rollout.GetSharedFault() && !in.Rollout.GetSharedFaultEnded()
}

// failsUsers excludes slow responses, changed JSON fields, and whatever has a likely harmless cause.
func failsUsers(c *statev1.Concern) bool {
	isError := c.Kind == statev1.Concern_KIND_ROUTE && c.Symptom != classify.Slow.String()
	return isError && continues(c) && c.Excuse == ""
}
