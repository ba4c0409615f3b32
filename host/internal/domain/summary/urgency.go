package summary

import (
	"github.com/dodona-project/dodona/internal/classify"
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
	f.failing = f.failing || in.waitsForSharedFault() && in.Recent.Bad > 0
	f.attention = f.attention || f.failing
}

// inOutage reports whether no version works for most requests. The alarm of the callers' tracker requires
// nine failures in ten, so it comes and goes at about that rate. The level must not.
func (in *Input) inOutage() bool {
	mostFail := in.Recent.Bad >= minOutageFailures && in.Recent.Value() >= outageRate
	widespread := in.allConcerns(func(c *statev1.Concern) bool {
		hasServerErrors := failsUsers(c) && c.Symptom == classify.Failure.String()
		return hasServerErrors && (c.Shared || c.Subject == "")
	})
	unexplained := in.Replaced != nil && len(in.allConcerns(continues)) == 0
	isKnown := len(widespread) > 0 || unexplained || in.waitsForSharedFault()
	return in.Outage != nil || mostFail && isKnown
}

func (in *Input) waitsForSharedFault() bool { return in.live() && in.Rollout.GetSharedFault() }

// failsUsers excludes slow responses, changed JSON fields, and whatever has a likely harmless cause.
func failsUsers(c *statev1.Concern) bool {
	isError := c.Kind == statev1.Concern_KIND_ROUTE && c.Symptom != classify.Slow.String()
	return isError && continues(c) && c.Excuse == ""
}
