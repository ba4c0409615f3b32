// Package verdict has every built-in rule that passes, holds or rolls back a release. It is
// pure: a rule reads an [Input] and returns a [Check], and the state machine in host/release/rollout
// acts on the checks without knowing which gate produced them.
//
// Start with rules.go, which lists the rules by name. failing.go defines when a variant is
// failing, for the decisions that follow a rollout. Package comparison defines the symptoms,
// and has the statistics of the compare gate's plugin.
package verdict
