package cliapp

import (
	"regexp"
	"strings"
)

// flagOfField maps request fields to the flags that set them. An index is "[]".
var flagOfField = map[string]string{
	"canary_variant":                   "canary",
	"stable_variant":                   "stable",
	"steps[]":                          "steps",
	"schedule":                         "steps",
	"schedule[].basis_points":          "steps",
	"schedule[].seconds":               "steps",
	"step_seconds":                     "step",
	"min_requests":                     "min-requests",
	"max_error_percent":                "max-error",
	"max_latency_ms":                   "max-latency",
	"max_latency_ratio":                "max-latency-ratio",
	"latency_percentile":               "latency-percentile",
	"failure_statuses[]":               "failure-status",
	"success_statuses[]":               "success-status",
	"max_crashes":                      "max-crashes",
	"hang_seconds":                     "hang-after",
	"progress_deadline_seconds":        "progress-deadline",
	"hold_new_variants":                "hold-new-variants",
	"analysis[].min_value":             "min",
	"analysis[].max_value":             "max",
	"analysis[].timeout_ms":            "query-timeout",
	"analysis[].initial_delay_seconds": "initial-delay",
	"analysis[].failure_limit":         "failure-limit",
	"analysis[].skip_steps":            "skip-steps",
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
