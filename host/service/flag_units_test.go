package service_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRequestsWithoutUnitAreReported(t *testing.T) {
	w := newWorld(t)
	setPercent := func(percent uint32) {
		t.Helper()
		must(t, w.setFlag(&donav1.FlagRule{Service: "web", Flag: "dark", RolloutPercent: percent, RolloutVariant: "v2"}))
	}
	now := time.UnixMilli(1_800_000_000_000)
	reports := service.NewReports(w.plane, &counted{}, func() time.Time { return now }, prometheus.NewRegistry())
	report := func(caller string, with, without uint32) {
		t.Helper()
		_, _, err := reports.Take(t.Context(), service.Reporter{Actor: "app", Service: caller},
			&donav1.StatsBatch{FlagUses: []*donav1.FlagUse{{Service: "web", Flag: "dark", WithUnit: with, WithoutUnit: without}}})
		must(t, err)
	}
	expect := func(when, callers string) {
		t.Helper()
		config := w.build(nil).Config
		w.view(func(tx store.ReadTx) error {
			warnings, err := flags.UnitWarnings(tx, config, now)
			must(t, err)
			if got := strings.Join(warnings, "; "); (got == "") != (callers == "") || got != "" && !strings.Contains(got, "from "+callers+", because") {
				t.Errorf("%s: the status has %q, want the callers %q", when, got, callers)
			}
			states, err := flags.States(tx, "web")
			must(t, err)
			details, err := flags.Details(tx, states, now)
			if listed := flagrule.UnitWarnings(details); !slices.Equal(listed, warnings) {
				t.Errorf("%s: the list has %q, and the status %q", when, listed, warnings)
			}
			return err
		})
	}

	setPercent(50)
	report("web", 0, 3)
	expect("after a few requests", "")
	report("web", 1, 40)
	expect("after many, of which one had a unit", "web")
	report("", 0, 20)
	expect("with a second caller", "web, unidentified callers")
	setPercent(100)
	expect("at 100%", "")
	setPercent(50)
	report("web", 20, 0)
	expect("after one caller was repaired", "unidentified callers")
	now = now.Add(10 * time.Minute)
	expect("after the other has stopped", "")

	report("web", 200, 50)
	expect("with some anonymous visitors", "")
	for range 8 * 12 {
		now = now.Add(5 * time.Minute)
		report("web", 0, 300)
	}
	expect("after a night with a health check every second", "")
	report("web", 0, 2000)
	expect("after a busy caller lost its units", "web")
}
