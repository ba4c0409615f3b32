// Package prometheus is the built-in analysis plugin "prometheus". It runs an instant query
// against a Prometheus-compatible API and keeps the raw response as evidence. Package builtin
// registers [Evaluate], and the host compares the value with the query's thresholds.
//
// Only a finite number counts as a value. +Inf
// breaches any upper threshold. Anything else is MISSING, and the detail starts with the
// reason.
package prometheus
