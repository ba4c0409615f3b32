package rollout

import (
	"context"
	"fmt"

	"github.com/dodona-project/dodona/host/store"
)

// RestoreWarnings names the rollouts that are live in a restored or adopted store.
func RestoreWarnings(ctx context.Context, st store.Store) (warnings []string) {
	var live []store.Entry
	if err := st.View(ctx, func(tx store.ReadTx) (err error) {
		live, err = tx.Scan(liveIndex, 0, store.MaxScore, 0)
		return err
	}); err != nil {
		return []string{fmt.Sprintf("rollouts that are live in this data resume, but cannot be listed: %v", err)}
	}
	for _, e := range live {
		warnings = append(warnings, fmt.Sprintf("the rollout of %[1]s is live in this data and resumes, even if it was rolled back later; to stop it, run dona rollout abort %[1]s", e.Member))
	}
	return warnings
}
