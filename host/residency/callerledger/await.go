package callerledger

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

const (
	// MaxWait is how long [AwaitOpenGaps] waits for callers. They report at least every 15 s.
	MaxWait = 20 * time.Second
	// awaitInterval is also long enough for every host to record the callers that have just connected.
	awaitInterval = 250 * time.Millisecond
)

// AwaitOpenGaps waits until the callers that can do so have reported through endMS, and then returns
// the open gaps up to issuedMS. It leaves a third of the time until ctx's deadline to its caller.
func AwaitOpenGaps(ctx context.Context, st store.Store, endMS, issuedMS int64) (gaps []residency.Gap, err error) {
	wait := MaxWait
	if deadline, found := ctx.Deadline(); found {
		wait = min(wait, time.Until(deadline)*2/3)
	}
	if err := awaitReports(ctx, st, endMS, time.Now().Add(wait)); err != nil {
		return nil, err
	}
	err = st.View(ctx, func(tx store.ReadTx) error {
		ledger, err := ReadLedger(tx)
		if err == nil {
			gaps, err = ledger.OpenGaps(tx, endMS)
		}
		return err
	})
	for i := range gaps {
		gap := &gaps[i]
		if gap.Reason == residency.Exposed && gap.ToMS < issuedMS { // it has ended, and awaits its entry
			continue
		}
		gap.FromMS, gap.ToMS = min(gap.FromMS, issuedMS), issuedMS
		gap.LongestMS = min(gap.LongestMS, uint64(gap.ToMS-gap.FromMS))
	}
	return gaps, err
}

func awaitReports(ctx context.Context, st store.Store, endMS int64, until time.Time) error {
	var hasRegions, isRecent bool
	if err := st.View(ctx, func(tx store.ReadTx) error {
		a, err := newAssessor(tx)
		if err == nil {
			hasRegions, isRecent = a.hasRegionsSince(endMS), a.now-endMS < awaitInterval.Milliseconds()
		}
		return err
	}); err != nil || !hasRegions {
		return err
	}
	if isRecent {
		if err := backoff.Sleep(ctx, awaitInterval); err != nil {
			return err
		}
	}
	awaited, err := stillAwaited(ctx, st, endMS, func(tx store.ReadTx) ([]store.Entry, error) { return scanAll(tx, openIndex) })
	for err == nil && len(awaited) > 0 && time.Now().Before(until) {
		if err := backoff.Sleep(ctx, awaitInterval); err != nil {
			return err
		}
		awaited, err = stillAwaited(ctx, st, endMS, func(store.ReadTx) ([]store.Entry, error) { return awaited, nil })
	}
	return err
}

// stillAwaited returns those of some callers whose gap may yet close or end earlier.
func stillAwaited(ctx context.Context, st store.Store, endMS int64, some func(store.ReadTx) ([]store.Entry, error)) (awaited []store.Entry, err error) {
	err = st.View(ctx, func(tx store.ReadTx) error {
		a, err := newAssessor(tx)
		if err != nil {
			return err
		}
		entries, err := some(tx)
		if err != nil {
			return err
		}
		callers, err := a.loadCallers(entries)
		awaited = entriesOf(slices.DeleteFunc(callers, func(c *caller) bool { return c.sinceMS() > endMS || !a.awaits(c) }))
		return err
	})
	return awaited, err
}

func (a *assessor) awaits(c *caller) bool {
	// One that has just returned can be far behind, and still be about to report.
	isBack := a.owesAccounts(c) && c.connected()
	return isBack || a.reports(c) || c.successor != nil
}
