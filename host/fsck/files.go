package fsck

import (
	"github.com/dodona-project/dodona/host/apply"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ServiceFiles runs the checks of an apply that need no store, plugin or caller. The reply
// lists either the services with their warnings, or the problems. An error means that the
// request has no files or exceeds a limit.
func ServiceFiles(req *donav1.ApplyRequest) (*donav1.ApplyReply, error) { return apply.Validate(req) }
