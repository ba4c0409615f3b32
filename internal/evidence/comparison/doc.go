// Package comparison implements the compare gate, which decides whether a canary is worse
// than stable. The host accumulates the calls that callers sampled in a [Recorder],
// and the built-in plugin calls [Evaluate] on the result.
package comparison
