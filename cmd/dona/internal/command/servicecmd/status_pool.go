package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	poolTimeout     = 5 * time.Second
	maxMissingNamed = 10
)

// mentionPool adds the proxy pool and its missing members to the overview. It writes to stderr,
// because scripts read each line of stdout as a service. It ignores errors: a deployer may not
// read the pool.
func mentionPool(a *cliapp.App, c *cliapp.Conn) {
	ctx, cancel := context.WithTimeout(c.Ctx, min(c.Timeout, poolTimeout))
	defer cancel()
	pool, err := c.Pool.GetAvailability(ctx, &controlplanev1.GetAvailabilityRequest{})
	if err != nil {
		return
	}
	list, err := controlplanev1.NewMembersClient(c.GRPC).ListMembers(ctx, &controlplanev1.ListMembersRequest{})
	if len(pool.GetUpstreams()) > 0 {
		_, _ = fmt.Fprintln(a.Stderr, render.PoolSummary(pool, list.GetMembers(), err == nil))
	}
	missing := slices.DeleteFunc(list.GetMembers(), func(m *controlplanev1.Member) bool {
		return m.GetState() != controlplanev1.Member_STATE_MISSING
	})
	for _, m := range missing[:min(len(missing), maxMissingNamed)] {
		a.Warnf("alarm: %s %s has disappeared without shutting down; see dona pool members", render.MemberKind(m), render.Clean(m.GetId()))
	}
	if more := len(missing) - maxMissingNamed; more > 0 {
		a.Warnf("alarm: %d more have disappeared", more)
	}
}
