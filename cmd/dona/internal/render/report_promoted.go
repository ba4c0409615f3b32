package render

import (
	"fmt"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file has the part of a report about the traffic after the promotion.

// promotedFact marks the promotion, and sums up the traffic since. It is empty without that traffic.
func promotedFact(d *donav1.RolloutDetail, quote func(string) string) string {
	after := d.GetTrafficAfterPromotion()
	if after == nil {
		return ""
	}
	promoted := time.UnixMilli(after.GetPromotedUnixMs())
	period := time.UnixMilli(after.GetUntilUnixMs()).Sub(promoted).Round(time.Second).String()
	if after.GetContinues() {
		period += " since"
	} else {
		period += " that followed"
	}
	canary := after.GetAll().GetCanary()
	var failed uint64
	for _, symptom := range canary.GetSymptoms() {
		failed += symptom.GetRequests()
	}
	fact := fmt.Sprintf("%s; in the %s, %d of %s failed on %s", promoted.UTC().Format("Jan 2 15:04:05 UTC"), period,
		failed, count(int(canary.GetRequests()), "request"), quote(d.GetStatus().GetCanaryVariant()))
	var abandoned uint64
	for _, point := range after.GetPoints() {
		abandoned += point.GetCanary().GetAbandoned()
	}
	if abandoned > 0 {
		fact += fmt.Sprintf(", and callers gave up on %d more", abandoned)
	}
	return fact
}

func promotedTable(d *donav1.RolloutDetail, quote func(string) string) *table {
	after := d.GetTrafficAfterPromotion()
	t := &table{right: columns(2, 3)}
	t.add("After the promotion", "Measure", quote(after.GetStableVariant())+" (old)", quote(d.GetStatus().GetCanaryVariant())+" (new)")
	compareRows(t, "All requests", after.GetAll())
	for _, route := range after.GetRoutes() {
		compareRows(t, quote(route.GetRoute()), route)
	}
	return t
}
