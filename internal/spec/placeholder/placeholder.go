// Package placeholder defines and expands the placeholders in the queries of rollout checks.
package placeholder

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

var (
	// placeholderPattern also matches the names that other tools use, such as args.service-name, so
	// that they are reported instead of being sent to a backend.
	placeholderPattern = regexp.MustCompile(`\\?\{\{\s*[A-Za-z_][\w.-]*\s*\}\}`)
	// templateWord matches the one-word actions of the Go templates in LogQL queries.
	templateWord = regexp.MustCompile(`^(else|end|break|continue|now|__\w+__)$`)
)

// Values returns the value of every {{name}} in the text of a check. The host expands them
// in queries, and the built-in analysis plugins in their own settings. req may be nil.
// In a replay, the end of the past step replaces now.
func Values(req *pluginv1.EvaluateRequest, now time.Time) map[string]string {
	if until := req.GetReplayUntil(); until != nil {
		now = until.AsTime()
	}
	from := req.GetStepStartedAt().AsTime()
	elapsed := max(1, int64(math.Ceil(now.Sub(from).Seconds()))) // PromQL rejects an empty range
	values := map[string]string{
		"service": req.GetService(), "canary": req.GetCanaryVariant(), "stable": req.GetStableVariant(), "rollout": req.GetRolloutId(),
		"step": fmt.Sprint(req.GetStepIndex() + 1), "percent": fmt.Sprint(req.GetStepPercent()),
		"requests": fmt.Sprint(req.GetCanary().GetRequests()), "errors": fmt.Sprint(req.GetCanary().GetErrors()),
		"elapsed": fmt.Sprint(elapsed, "s"), "elapsed_seconds": fmt.Sprint(elapsed), "step_seconds": fmt.Sprint(req.GetStepDuration().GetSeconds()),
	}
	for name, t := range map[string]time.Time{"from": from, "to": now.UTC()} {
		values[name], values[name+"_ms"], values[name+"_rfc3339"] = fmt.Sprint(t.Unix()), fmt.Sprint(t.UnixMilli()), t.Format(time.RFC3339)
	}
	for name, addresses := range map[string][]string{"canary": req.GetCanaryAddresses(), "stable": req.GetStableAddresses()} {
		all := strings.Join(addresses, " ")
		values[name+"_addresses"] = all
		values[name+"_address"], _, _ = strings.Cut(all, " ")
	}
	return values
}

// Expand replaces the placeholders in text with their values, passed through escape unless
// that is nil. A backslash before a placeholder makes it literal. An unknown placeholder
// remains in the result, and the error names it.
func Expand(text string, values map[string]string, escape func(string) string) (expanded string, err error) {
	expanded = placeholderPattern.ReplaceAllStringFunc(text, func(match string) string {
		if literal, escaped := strings.CutPrefix(match, `\`); escaped {
			return literal
		}
		name := strings.TrimSpace(strings.Trim(match, "{}"))
		value, known := values[name]
		switch {
		case known && escape != nil:
			return escape(value)
		case known:
			return value
		case err == nil && !templateWord.MatchString(name):
			err = fmt.Errorf(`unknown placeholder {{%.40s}}: write \{{ for literal braces, or use one of %s`, name, strings.Join(slices.Sorted(maps.Keys(values)), ", "))
		}
		return match
	})
	return expanded, err
}
