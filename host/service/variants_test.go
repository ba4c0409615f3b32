package service_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestStartupFailuresAreLogged(t *testing.T) {
	w := newWorld(t)
	b := beat("e", "v1", "eu")
	b.AutoRollout, b.Draining, b.Failure = true, true, "connection refused"
	w.register(b)
	for _, c := range []struct {
		failure string
		failed  bool
		want    string
	}{
		{"connection refused", false, "starting: connection refused"},
		{"status 404", false, "starting: status 404"},
		{"exit status 3", true, "crashed: exit status 3"},
		{"exit status 3", true, "crashed: exit status 3"},
	} {
		b.Failure, b.Failed = c.failure, c.failed
		w.update(func(tx store.Tx) error { return w.plane.Beat(tx, w.lease("e"), b) })
		w.view(func(tx store.ReadTx) error {
			log, err := w.plane.Crashes(tx, "web")
			var got string
			for _, e := range log.Starting {
				got += "starting: " + e.Detail
			}
			for _, e := range log.Crashes {
				got += "crashed: " + e.Detail
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			return err
		})
	}
}

func TestVariantHistoryIsBounded(t *testing.T) {
	w := newWorld(t)
	history := func() (h []*statev1.VariantRecord) {
		w.view(func(tx store.ReadTx) error {
			stored, err := w.plane.VariantHistory(tx, "web")
			h = stored.Variants
			return err
		})
		return h
	}
	for i := range 300 {
		b := beat(fmt.Sprint("e", i), fmt.Sprint("v", i), "eu")
		b.AutoRollout = true
		if w.register(b); i > 1 {
			w.end(b.EndpointId)
		}
	}
	if h := history(); len(h) != 256 || h[1].Variant != "v1" || h[2].Variant != "v46" || h[255].Variant != "v299" {
		t.Errorf("%d variants: %v", len(h), h[:3])
	}

	w.update(func(tx store.Tx) error { return tx.Put("svc/web/variants", []byte{0xff}) })
	w.register(beat("again", "v1", "eu"))
	if h := history(); len(h) == 0 || slices.ContainsFunc(h, func(v *statev1.VariantRecord) bool { return v.Stage != 0 }) {
		t.Errorf("after corruption, a known variant counts as new: %v", h)
	}
}

func TestOldQuarantines(t *testing.T) {
	w, advance := newWorldWithClock(t)
	for i := range 100 {
		w.update(func(tx store.Tx) error { return w.plane.Quarantine(tx, "web", fmt.Sprint("v", i), "r", "errors") })
		advance(time.Minute)
	}
	expect := func(listed, dormant int, v0Listed bool) {
		t.Helper()
		s, reply := w.build(nil), &donav1.StatusReply{}
		w.view(func(tx store.ReadTx) error { return w.plane.AddVariantStatus(tx, s, reply) })
		if q := s.Config.QuarantinedVariants; len(q) != listed || len(reply.DormantVariants) != dormant || slices.Contains(q, "v0") != v0Listed {
			t.Errorf("listed %d: %v, dormant %d", len(q), q, len(reply.DormantVariants))
		}
	}
	expect(64, 41, false)
	w.register(beat("e", "v0", "eu"))
	expect(65, 40, true)
	w.end("e") // silent, so it could otherwise be a last resort
	expect(65, 40, true)
}

func TestNewServicesCompare(t *testing.T) {
	w := newWorld(t)
	w.update(func(tx store.Tx) error { return w.plane.DefaultToAutomatic(tx, "web", "kube") })
	w.view(func(tx store.ReadTx) error {
		template, err := w.plane.RolloutTemplate(tx, "web")
		if !comparegate.Selected(template) || len(template.GetAnalysis()) != 1 {
			t.Errorf("the template is %v", template)
		}
		return err
	})
}
