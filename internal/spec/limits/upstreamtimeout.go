package limits

import "time"

// This file defines the values of a service's upstream timeout that the host and
// the CLI share.

const (
	// InitialUpstreamTimeout applies in dona proxy until a service sets its own. It outlasts common long polls.
	InitialUpstreamTimeout = time.Minute
	// MaxUpstreamTimeout is the longest valid setting.
	MaxUpstreamTimeout = 24 * time.Hour
)
