package report

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// relayEvery is how often a caller looks for the files of callers that have ended.
const relayEvery = 10 * time.Second

// Begin opens the account, which Close then ends. Call it before the first watch, and not after Close.
func (r *Reporter) Begin() {
	if r.begun.Swap(true) || r.cfg.Unsent == nil {
		return
	}
	id, _ := r.ID()
	r.createMarker(id, r.started)
	r.relaying.Go(r.relay)
}

func (r *Reporter) createMarker(id string, started time.Time) {
	if r.cfg.Unsent == nil {
		return
	}
	marker := &donav1.StatsBatch{ReporterId: id, Account: r.describe()}
	marker.Account.StartedUnixMs = started.UnixMilli()
	if err := r.cfg.Unsent.Own(marker); err != nil {
		r.cfg.Log.Warn("cannot keep unsent reports on disk", "error", err)
	}
}

// relay delivers what other callers have left on disk, until the reporter is closed.
func (r *Reporter) relay() {
	retry := backoff.Backoff{Random: r.cfg.Random, Max: outageRetry}
	found := map[string]time.Time{} // by reporter ID: when its marker was first seen unlocked
	for try := 0; ; {
		failed := false
		for left := range r.cfg.Unsent.Abandoned() {
			if found[left.ID].IsZero() {
				found[left.ID] = time.Now()
			}
			failed = failed || r.relayOne(left, found[left.ID], try) != nil
		}
		pause := relayEvery
		if failed {
			try++
			pause = retry.Next(false)
		} else {
			try = 0
			retry.Applied()
			clear(found)
		}
		if backoff.Sleep(r.sendCtx, pause) != nil {
			return
		}
	}
}

// relayOne delivers a caller's batches, ends its account and deletes its files. The final batch or the
// state FOUND_STOPPED tells the hosts what a corrupt or expired file would have had.
func (r *Reporter) relayOne(left *cache.Left, found time.Time, try int) error {
	last := left.Marker
	for b, err := range left.Batches() {
		if err != nil {
			r.cfg.Log.Warn("report lost", "reporter", left.ID, "error", err)
			continue
		}
		if err := r.relayBatch(b, try); err != nil {
			return err
		}
		last = b
	}
	if !isFinal(last) {
		end := endAfter(last, donav1.CallAccount_STATE_FOUND_STOPPED)
		end.Account.StoppedBeforeUnixMs = found.UnixMilli()
		if err := r.relayBatch(end, try); err != nil {
			return err
		}
	}
	left.Delete()
	return nil
}

// relayBatch returns nil if there is no reason to send the batch again.
func (r *Reporter) relayBatch(b *donav1.StatsBatch, try int) error {
	ctx, cancel := context.WithTimeout(r.sendCtx, sendTimeout)
	defer cancel()
	b.Account.Relayed, b.AcceptsDelay = true, false
	_, err := r.cfg.Send(ctx, try, b)
	switch status.Code(err) {
	case codes.Aborted, codes.AlreadyExists: // the hosts have it, or the batch that this was a draft of
		return nil
	case codes.InvalidArgument:
		r.cfg.Log.Warn("report lost", "reporter", b.ReporterId, "sequence", b.Sequence, "error", err)
		return nil
	}
	return err
}
