package querylint

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Recent returns a copy of an unexpanded request for only the query's delay, or nil if the query
// has no delay or period. A query over a whole step still passes if its data stopped halfway.
func Recent(req *pluginv1.EvaluateRequest, now time.Time) *pluginv1.EvaluateRequest {
	if req.Query.DelaySeconds == 0 || !ReadsPeriod(req.Query) {
		return nil
	}
	req = proto.CloneOf(req)
	req.StepStartedAt = timestamppb.New(now.Add(-time.Duration(req.Query.DelaySeconds) * time.Second))
	return req
}

// Stopped explains the result of a Recent request if that found no data, and otherwise returns "".
// Any value is enough, because the bounds and min_denominator are meant for a whole step.
func Stopped(q *donav1.AnalysisQuery, detail string) string {
	if !strings.Contains(detail, "no series:") && !strings.Contains(detail, "no data:") {
		return ""
	}
	return fmt.Sprintf("no data in the last %d s: it has stopped, or the check's delay is too short", q.DelaySeconds)
}

// rangeSelector matches the duration of a PromQL range or subquery, such as [1h30m] or [5m:1m].
var rangeSelector = regexp.MustCompile(`\[\s*((?:\d+(?:ms|[smh]))+)\s*[:\]]`)

// LongestRange returns how far back the fixed ranges of a check's query read, or 0. It ignores those
// in days or longer units, which are baselines rather than the period that is checked.
func LongestRange(q *donav1.AnalysisQuery) (longest time.Duration) {
	for _, match := range rangeSelector.FindAllStringSubmatch(Text(q), -1) {
		if d, err := time.ParseDuration(match[1]); err == nil && d < 24*time.Hour {
			longest = max(longest, d)
		}
	}
	return longest
}
