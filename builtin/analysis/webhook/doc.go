// Package webhook is the built-in analysis plugin "webhook". It posts a step's statistics to
// an operator's HTTP endpoint and keeps the raw response as evidence. Package builtin
// registers [Analysis].
//
// A response must be complete, name the requested rollout and step, and contain pass, breach
// or a finite number. Anything else is MISSING, and the detail starts with the reason. Requests go
// only to the servers in the host's configuration. Secrets come from there or from the plugin's
// environment; a rollout can only name the variable.
package webhook
