package servicejobs

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/wiring/loop"
)

const (
	exposureAuditInterval  = 2 * time.Second
	exposureOrphanInterval = time.Minute
)

// auditExposures records the end of applications that could be reached around mTLS. What fails is
// repeated; the store has its own alarm.
func (o Options) auditExposures(ctx context.Context) error {
	exposures := service.NewExposures(o.Plane)
	var swept time.Time
	return loop.Every(ctx, exposureAuditInterval, func() {
		if time.Since(swept) >= exposureOrphanInterval && exposures.EndOrphans(ctx) == nil {
			swept = time.Now()
		}
		_ = exposures.Audit(ctx)
	})
}
