package notify

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// idleHost does not deliver yet. Its receiver "web" gets every type of event.
func (w *world) idleHost() (n *Notifier, run func()) {
	n, stop := w.host("a", false)
	stop()
	n.o.Config.receivers[1].events = eventTypes
	return n, func() {
		ctx, cancel := context.WithCancel(w.Context())
		done := make(chan error)
		go func() { done <- n.Run(ctx) }()
		w.Cleanup(func() { cancel(); must(w.T, <-done) })
	}
}

func (w *world) changeFlags(n *Notifier, edits ...flags.Edit) {
	must(w.T, w.store.Update(w.Context(), store.Hard, func(tx store.Tx) error { return n.FlagsChanged(tx, "web", "alice", edits) }))
}

func (w *world) queued(q queue) (events []event) {
	must(w.T, w.store.View(w.Context(), func(tx store.ReadTx) error {
		entries, err := tx.ReadLog(q.log(), 1, 0)
		events = make([]event, len(entries))
		for i, entry := range entries {
			var stored statev1.Notification
			must(w.T, proto.Unmarshal(entry.Payload, &stored))
			must(w.T, json.Unmarshal(stored.EventJson, &events[i]))
		}
		return err
	}))
	return events
}

func TestFlagEvents(t *testing.T) {
	on, off := &donav1.FlagRule{Flag: "dark"}, &donav1.FlagRule{Flag: "dark", Disabled: true}
	for _, c := range []struct {
		action        string
		before, after *donav1.FlagRule
		summary       string
	}{
		{"create", nil, off, "flag dark was created"},
		{"update", on, on, "flag dark was updated"},
		{"update", on, off, "flag dark was switched off"},
		{"update", off, off, "flag dark was updated"},
		{"update", off, on, "flag dark was switched on"},
		{"revert", on, off, "flag dark was switched off"},
		{"revert", nil, on, "flag dark was reverted"},
		{"delete", off, nil, "flag dark was deleted"},
		{"create", nil, &donav1.FlagRule{Flag: "segment:staff"}, "segment staff was created"},
	} {
		inWorld(t, func(w *world) {
			n, _ := w.idleHost()
			w.changeFlags(n, flags.Edit{Action: c.action, Reason: "why", Before: c.before, After: c.after})
			e := w.queued(activityQueue)[0]
			if e.Summary != "web: "+c.summary || e.Actor != "alice" || e.Reason != "why" || e.Flag.Action != c.action ||
				e.Flag.Disabled != c.after.GetDisabled() || e.Flag.SwitchedOff != strings.HasSuffix(c.summary, " off") {
				w.Errorf("want %q, got %+v with %+v", c.summary, e, e.Flag)
			}
		})
	}
}

func TestLargeApplyAnnouncesKillSwitchesFirst(t *testing.T) {
	inWorld(t, func(w *world) {
		edits := make([]flags.Edit, 1000)
		for i := range edits {
			key := fmt.Sprint("f", i)
			edits[i] = flags.Edit{Action: "update", Before: &donav1.FlagRule{Flag: key}, After: &donav1.FlagRule{Flag: key, Disabled: i == 999}}
		}
		n, _ := w.idleHost()
		w.changeFlags(n, edits...)
		events, ids := w.queued(activityQueue), map[string]bool{}
		for _, e := range events {
			ids[e.ID] = true
		}
		last := events[len(events)-1]
		if len(ids) != 10 || events[0].Summary != "web: flag f999 was switched off" || last.Summary != "web: flag f8 was updated, and 990 more changed" || last.Flag.More != 990 {
			w.Errorf("queued %+v", events)
		}
	})
}

func TestActivityNeitherDisplacesNorDelaysARollback(t *testing.T) {
	inWorld(t, func(w *world) {
		n, run := w.idleHost()
		w.rollBack(n, "web-old")
		for range keptEvents + 1 {
			w.changeFlags(n, flags.Edit{Action: "create", After: &donav1.FlagRule{Flag: "dark"}})
		}
		w.rollBack(n, "web-new")
		if main, activity := len(w.queued(mainQueue)), len(w.queued(activityQueue)); main != 2 || activity != keptEvents {
			w.Errorf("the queues have %d and %d events, want 2 and %d", main, activity, keptEvents)
		}
		n.o.Config.receivers[1].client.Transport = throttleFlags{w}
		run()
		w.expect(time.Second, "web-old,web-new", "web-old,web-new")
	})
}

type throttleFlags struct{ *world }

func (w throttleFlags) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasPrefix(r.Header.Get("webhook-id"), "f") {
		return &http.Response{StatusCode: http.StatusTooManyRequests, Body: http.NoBody}, nil
	}
	return w.world.RoundTrip(r)
}

func TestActivityIsOptIn(t *testing.T) {
	inWorld(t, func(w *world) {
		n, run := w.idleHost()
		run()
		for _, eventType := range []string{"rollout.start", "rollout.step", "flag.change"} {
			must(w.T, w.store.Update(w.Context(), store.Hard, func(tx store.Tx) error {
				return n.enqueue(tx, &event{Type: eventType, Service: "web", Summary: eventType})
			}))
		}
		w.expect(time.Second, "", "rollout.start,rollout.step,flag.change")
	})
}
