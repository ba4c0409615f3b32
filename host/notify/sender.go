package notify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/process/backoff"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	readBatch     = 64
	maxBackoff    = time.Minute
	alarmAttempts = 5
)

// sender delivers one queue to one receiver.
type sender struct {
	*Notifier
	from queue
	to   *receiver
	// finished is the last entry processed. It is not sent again while the cursor cannot be saved.
	finished []byte
}

func (s *sender) cursorKey() string { return string(s.from) + "cursor/" + s.to.name }
func (s *sender) alarmKey() string  { return "notify/" + s.to.name }

func (s *sender) run(ctx context.Context, lease cluster.Lease) error {
	defer s.to.client.CloseIdleConnections()
	defer s.o.Alarms.Clear(s.alarmKey())
	queued := s.o.Store.Watch(ctx, s.from.head())
	for ctx.Err() == nil {
		switch idle, err := s.step(ctx, lease); {
		case errors.Is(err, cluster.ErrLeaseLost):
			return err
		case err != nil: // the store logs its own failures
			s.o.Logger.Debug("cannot access the notification queue", "receiver", s.to.name, "error", err)
			_ = backoff.Sleep(ctx, time.Second)
		case idle:
			<-queued // closed when ctx ends
		}
	}
	return ctx.Err()
}

// step delivers at most one event and advances the cursor.
func (s *sender) step(ctx context.Context, lease cluster.Lease) (idle bool, err error) {
	var cursor statev1.NotificationCursor // if it is corrupt, at worst notifications are repeated
	var entries []store.LogEntry
	if err := s.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		cursor.Reset()
		if err = cmp.Or(lease.Check(tx), corruption.LoadOrEmpty(tx, s.cursorKey(), &cursor)); err == nil {
			entries, err = tx.ReadLog(s.from.log(), cursor.Seq+1, readBatch)
		}
		return err
	}); err != nil || len(entries) == 0 {
		return true, err
	}
	var last store.LogEntry
	for _, last = range entries {
		var entry statev1.Notification
		var e event
		if bytes.Equal(last.Payload, s.finished) {
			break
		}
		if proto.Unmarshal(last.Payload, &entry) != nil || json.Unmarshal(entry.EventJson, &e) != nil {
			s.drop(1, "a queued event is corrupt")
			break
		}
		if slices.Contains(entry.Receivers, s.to.name) {
			if !s.deliver(ctx, &e, entry.EventJson) {
				return false, ctx.Err()
			}
			break
		}
	}
	s.finished = last.Payload
	err = s.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error { return s.advance(tx, lease, last) })
	if lost := entries[0].Seq - cursor.Seq - 1; err == nil && lost > 0 && cursor.Seq > 0 {
		s.drop(lost, "the queue overflowed")
	}
	return false, err
}

func (s *sender) advance(tx store.Tx, lease cluster.Lease, to store.LogEntry) error {
	now, err := tx.ReadLog(s.from.log(), to.Seq, 1)
	if err := cmp.Or(err, lease.Check(tx)); err != nil {
		return err
	}
	if len(now) == 0 || now[0].Seq == to.Seq && !bytes.Equal(now[0].Payload, to.Payload) {
		return nil // a failover lost the entry, so its number belongs to another event
	}
	return store.Save(tx, s.cursorKey(), &statev1.NotificationCursor{Seq: to.Seq})
}

// body returns false if it has dropped the event. If a template fails on the release, it gets the event
// without one, so that a mistake in that part of it loses no notification.
func (s *sender) body(e event, payload []byte) (body []byte, ok bool) {
	body, err := s.to.body(&e, payload)
	if err == nil {
		return body, true
	}
	problem := fmt.Sprintf("receiver %s has a template that fails for %s: %v", s.to.name, e.Type, err)
	s.o.Alarms.RaiseFor(s.alarmKey()+"/template", problem, time.Hour)
	e.Release = nil
	body, err = s.to.body(&e, payload)
	if err != nil {
		s.drop(1, problem)
	}
	return body, err == nil
}

// deliver retries until the event is accepted or dropped. It returns false if ctx ends first.
func (s *sender) deliver(ctx context.Context, e *event, payload []byte) bool {
	body, ok := s.body(*e, payload)
	if !ok {
		return true
	}
	for attempt := 1; ; attempt++ {
		err := s.to.post(ctx, e, body)
		if err == nil {
			s.results.WithLabelValues(s.to.name, "delivered").Inc()
			s.o.Alarms.Clear(s.alarmKey())
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		s.results.WithLabelValues(s.to.name, "failed").Inc()
		s.o.Logger.Warn("cannot deliver a notification", "receiver", s.to.name, "event", e.ID, "attempt", attempt, "error", err)
		var response statusError
		errors.As(err, &response)
		expired := response.code == http.StatusGone || time.Since(e.Timestamp) > response.retryFor()
		if attempt >= alarmAttempts || expired {
			s.o.Alarms.Raise(s.alarmKey(), fmt.Sprintf("receiver %s is not accepting notifications: %v", s.to.name, err))
		}
		if expired {
			s.drop(1, fmt.Sprintf("gave up on event %s: %v", e.ID, err))
			return true
		}
		wait := backoff.Exponential(time.Second, maxBackoff, attempt-1)
		if backoff.Sleep(ctx, max(wait, response.retryAfter)) != nil {
			return false
		}
	}
}

func (s *sender) drop(events uint64, reason string) {
	s.results.WithLabelValues(s.to.name, "dropped").Add(float64(events))
	s.o.Logger.Error("dropped notifications", "receiver", s.to.name, "events", events, "reason", reason)
}
