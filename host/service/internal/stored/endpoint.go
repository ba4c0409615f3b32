package stored

import statev1 "github.com/dodona-project/dodona/proto/state/v1"

// Live reports whether an endpoint may be picked: it is there, does not drain, and
// neither its checks, its address nor a lack of mTLS keep it out.
func Live(e *statev1.EndpointState) bool {
	excluded := e.GetOut() || e.GetMisplaced() || e.GetLacksMtls()
	return e != nil && !e.Draining && !excluded
}
