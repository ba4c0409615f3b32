package classify

import (
	"cmp"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Client identifies the client of a sampled call: by its unit, or by its address if the request brought
// none. It is 0 if neither is known, as for a service that calls through the SDK without a unit.
func Client(s *donav1.CallSample) uint32 { return cmp.Or(s.GetSource(), s.GetVisitor(), s.GetClient()) }
