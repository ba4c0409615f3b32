// Package upstreamtimeout defines the values of a service's upstream timeout that the host and
// the CLI share.
package upstreamtimeout

import "time"

const (
	// Initial applies in dona proxy until a service sets its own. It outlasts common long polls.
	Initial = time.Minute
	// Max is the longest valid setting.
	Max = 24 * time.Hour
)
