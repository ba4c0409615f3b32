package api

import (
	"cmp"
	"context"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/snapshot"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// flagView limits a watcher's view to the flags that it may read. An admin reads all, unless
// it watches on behalf of a service.
func flagView(ctx context.Context, req *donav1.WatchConfigRequest, view func(*snapshot.Built) string) func(*snapshot.Built) string {
	c := authz.FromContext(ctx)
	caller := cmp.Or(c.Service(), req.CallerService)
	if caller == "" && c.HasRole(authz.Admin) {
		return view
	}
	return service.ReaderView(caller, view)
}
