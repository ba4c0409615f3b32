// Package turn has what the job "call" and its processes share.
package turn

import "time"

// The names that the job configures and the callers use.
const (
	HTTPService  = "catalog"
	GRPCService  = "checkout"
	Flag         = "new-cart"
	CallerRegion = "eu-west"
)

// Regions are those of each service's endpoints. The residency policy excludes the last.
var Regions = []string{CallerRegion, "eu-central", "us-east"}

// Result is a caller's response to one order.
type Result struct {
	Latencies []time.Duration // of a turn with one goroutine

	// Totals since the start, for a turn without calls.
	Allocations, Bytes uint64
	Reported, Dropped  uint64
}
