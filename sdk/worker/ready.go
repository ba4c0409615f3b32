package worker

import (
	"slices"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// CanForward reports whether some routing has a usable proxy or may connect directly.
func (v *View) CanForward() bool {
	return v != nil && slices.ContainsFunc(v.routings, func(r *Routing) bool {
		return len(r.healthy.proxies)+len(r.suspect.proxies) > 0 || r.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT
	})
}
