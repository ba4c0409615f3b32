package service_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestStrategiesSeeCallsByCallerZone(t *testing.T) {
	w, advance := newWorldWithClock(t)
	w.register(beat("a", "v1", "eu"))
	reports := service.NewReports(w.plane, &counted{}, time.Now, nil)
	report := func(zone string) error {
		_, _, err := reports.Take(t.Context(), service.Reporter{Actor: "local:dev"}, &donav1.StatsBatch{CallerZone: zone,
			Calls: []*donav1.CallOutcome{{Service: "web", Variant: "v1", Count: 3, UnixMs: time.Now().UnixMilli()}}})
		return err
	}
	if err := report("not a name"); !refusal.Is(err, refusal.Invalid) {
		t.Errorf("an invalid zone: %v", err)
	}
	for i := range 70 {
		must(t, report(fmt.Sprint("old", i)))
	}
	if n := len(w.compileRequest().CallerZones); n != 64 {
		t.Errorf("%d zones, want the limit of 64", n)
	}
	advance(30 * time.Second)
	for _, zone := range []string{"x", "x", "y", ""} {
		must(t, report(zone))
	}
	if got := fmt.Sprint(w.compileRequest().CallerZones); got != "map[x:6 y:3]" {
		t.Errorf("caller zones %s", got)
	}
}
