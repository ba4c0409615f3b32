package decide

import (
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Decision describes which variant was selected for a request, and why.
type Decision struct {
	Kind          Kind
	Variant       string        // empty when there is no endpoint
	Flag          string        // the deciding flag, or empty
	Reason        donav1.Reason // why the flag or weight applied; unspecified without a variant
	ConfigVersion uint64        // version of the snapshot that was used
	Stale         bool          // the client is not in sync with any host
}

// Outcome is the result of a call. Rollouts and outlier ejection use it.
type Outcome struct {
	Success bool // false counts against the endpoint and its variant
	// Latency is the call's duration, reported with a resolution of about 3%; 0 = not measured.
	// Without it, the peak-ewma strategy behaves like least-connections.
	Latency time.Duration
	// Code is the gRPC or HTTP status as text ("OK", "503"), at most 32 bytes.
	Code string
}

// Observation describes a routing decision to a dona.Observer.
type Observation struct {
	Service    string
	Decision   Decision
	Endpoint   Endpoint   // zero if Err is set
	Err        error      // why no endpoint was selected
	UnitDigest string     // SHA-256 of the unit in hex; empty without a unit
	Flags      []FlagGave // the flags that did not match (among the first 64), then the deciding flag
}

// FlagGave is the result of one flag, as reported to a dona.Observer.
type FlagGave struct {
	Flag    string
	Variant string // empty = none
	Reason  donav1.Reason
}
