package cliapp

import (
	"regexp"
	"strings"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// flagOfField maps request fields to the flags that set them. An index is "[]". init adds the
// rollout settings.
var flagOfField = map[string]string{
	"canary_variant":                   "canary",
	"stable_variant":                   "stable",
	"steps[]":                          "steps",
	"schedule[].basis_points":          "steps",
	"schedule[].seconds":               "steps",
	"hold_new_variants":                "hold-new-variants",
	"analysis[].min_value":             "min",
	"analysis[].max_value":             "max",
	"analysis[].timeout_ms":            "query-timeout",
	"analysis[].initial_delay_seconds": "initial-delay",
	"analysis[].failure_limit":         "failure-limit",
	"analysis[].skip_steps":            "skip-steps",
}

func init() {
	for _, s := range limits.RolloutSettings(&donav1.StartRolloutRequest{}) {
		if _, list := s.Value.(*[]string); list {
			flagOfField[s.Field+"[]"] = s.Flag
		} else if s.Field != "" {
			flagOfField[s.Field] = s.Flag
		}
	}
}

var fieldIndex = regexp.MustCompile(`\[\d+\]`)

// withFlagHint adds the flag to a host error that starts with a request field.
func withFlagHint(message string) string {
	field, _, _ := strings.Cut(strings.TrimPrefix(message, "canary."), " ")
	if flag := flagOfField[fieldIndex.ReplaceAllString(field, "[]")]; flag != "" {
		return message + " (see --" + flag + ")"
	}
	return message
}
