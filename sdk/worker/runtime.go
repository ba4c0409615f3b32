package worker

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/process/backoff"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// farewell bounds the last report.
const farewell = time.Second

// drainingRetry limits the backoff of a worker that cannot exit until a report is accepted.
const drainingRetry = time.Second

// maxConflicts is how many reports in a row may be refused for their number before the
// worker registers again.
const maxConflicts = 3

// report sends acknowledgements, and in between what the proxies are used for. One
// goroutine does both: a report names the snapshot that the host has as acknowledged, and
// must not overtake the acknowledgement of the next.
func (s *session) report(ctx context.Context) error {
	r := reporter{session: s, avoid: hosts.None, retry: backoff.Backoff{Random: s.w.config.random}}
	timer := time.NewTimer(s.interval)
	defer timer.Stop()
	for {
		var err error
		due := false
		select {
		case <-s.ack:
		case <-s.w.idle:
			due = true
		case <-timer.C:
			due = true
		case <-ctx.Done():
			if !ending(context.Cause(ctx)) {
				r.farewell(ctx)
			}
			return context.Cause(ctx)
		}
		if err = r.acknowledge(ctx); err == nil && (due || r.fresh) {
			err = r.send(ctx)
		}
		switch {
		case err == nil:
			timer.Reset(s.interval)
		case ctx.Err() != nil: // above
		case ending(err):
			return fmt.Errorf("report: %w", err)
		default:
			s.w.config.Log.Info("report not delivered", "session", s.id, "error", err)
			wait := min(r.retry.Next(true)+leastInterval, s.interval)
			if s.w.draining.Load() {
				wait = min(wait, drainingRetry)
			}
			timer.Reset(wait)
		}
	}
}

type reporter struct {
	*session
	acked     *controlplanev1.AcknowledgeSnapshotRequest // what the host has as accepted; nil = it takes no reports
	fresh     bool                                       // nothing was reported since
	sequence  uint64
	conflicts int
	avoid     int
	retry     backoff.Backoff
}

// acknowledge sends the newest acknowledgement, if one waits.
func (r *reporter) acknowledge(ctx context.Context) error {
	for {
		r.mu.Lock()
		a := r.pending
		r.mu.Unlock()
		if a == nil {
			return nil
		}
		r.acked = nil // until the answer is there nobody knows which one the host has
		h, err := r.w.call(ctx, r.avoid, func(ctx context.Context, api controlplanev1.WorkerControlPlaneClient) error {
			_, err := api.AcknowledgeSnapshot(ctx, a.request)
			return err
		})
		if err != nil {
			return r.failed(h, fmt.Errorf("acknowledge version %d: %w", a.request.GetVersion(), verdict(err, false)))
		}
		r.avoid = hosts.None
		r.mu.Lock()
		if r.pending == a {
			r.pending = nil
			close(a.sent)
		}
		r.mu.Unlock()
		if a.request.GetAccepted() {
			r.acked, r.fresh = a.request, true
		}
	}
}

func (r *reporter) failed(h *host, err error) error {
	r.avoid = h.place
	if code := status.Code(err); code == codes.DeadlineExceeded || code == codes.Unavailable {
		r.doubt(h)
	}
	return err
}

// send sends one report. Each attempt is a new one, with what is true now.
func (r *reporter) send(ctx context.Context) error {
	if r.acked == nil {
		return nil
	}
	r.sequence++
	request := &controlplanev1.ReportRuntimeRequest{
		WorkerId: r.w.config.WorkerID, SessionId: r.id, ReportSequence: r.sequence,
		SnapshotVersion: r.acked.GetVersion(), OwnershipEpoch: r.acked.GetOwnershipEpoch(),
		ObservedAt: timestamppb.Now(), Counters: r.w.counters(r.counters), Draining: r.w.draining.Load(),
	}
	var answer *controlplanev1.ReportRuntimeResponse
	h, err := r.w.call(ctx, r.avoid, func(ctx context.Context, api controlplanev1.WorkerControlPlaneClient) (err error) {
		answer, err = api.ReportRuntime(ctx, request)
		return err
	})
	switch code := status.Code(err); {
	case err == nil:
		r.fresh, r.conflicts, r.avoid = false, 0, hosts.None
		r.retry.Applied()
		r.w.revoke(answer.GetRevokeProxyIds())
		r.w.reported.Store(r.w.now())
		if request.Draining && !answer.GetOwnsProxies() {
			r.w.released.Store(true)
		}
		return nil
	case code == codes.Aborted, code == codes.AlreadyExists:
		if r.conflicts++; r.conflicts >= maxConflicts {
			return fmt.Errorf("%w: the host rejected the report sequence: %w", errGone, err)
		}
	}
	return r.failed(h, verdict(err, false))
}

// farewell reports once more when the worker ends, so that a drain need not wait.
func (r *reporter) farewell(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewell)
	defer cancel()
	if r.acknowledge(ctx) == nil {
		_ = r.send(ctx) // a host finds out by the session's end otherwise
	}
}

// counters lists the proxies that are in use or have sessions. It forgets the slots that are
// unused and in no View.
func (w *Worker) counters(most int) []*controlplanev1.RuntimeCounter {
	var sessions map[string]uint32
	if w.config.Sessions != nil {
		sessions = w.config.Sessions()
	}
	w.slots.mu.Lock()
	defer w.slots.mu.Unlock()
	var out []*controlplanev1.RuntimeCounter
	for id, s := range w.slots.byID {
		active, reserved := s.counts()
		retired := s.retired.Load()
		switch {
		case active+reserved == 0 && retired:
			delete(w.slots.byID, id)
		case active+reserved > 0 || sessions[id] > 0:
			out = append(out, &controlplanev1.RuntimeCounter{ProxyId: id, Active: active, Reserved: reserved, Draining: retired, Sessions: sessions[id]})
		}
	}
	slices.SortFunc(out, func(a, b *controlplanev1.RuntimeCounter) int { return cmp.Compare(a.ProxyId, b.ProxyId) })
	if most > 0 && len(out) > most {
		slices.SortStableFunc(out, func(a, b *controlplanev1.RuntimeCounter) int { return cmp.Compare(urgency(b), urgency(a)) })
		out = out[:most]
	}
	return out
}

// urgency ranks the counters of a report that cannot have them all.
func urgency(c *controlplanev1.RuntimeCounter) int {
	switch {
	case c.Draining:
		return 2
	case c.Active+c.Reserved > 0:
		return 1
	}
	return 0
}

// revoke stops new uses of proxies until they are assigned anew.
func (w *Worker) revoke(ids []string) {
	v := w.view.Load()
	for _, id := range ids {
		if p := v.proxies[id]; p != nil {
			p.slot.revoked.Store(p.epoch + 1)
		}
	}
}
