package variants

import (
	"cmp"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

var alertKinds = map[statev1.Concern_Kind]donav1.Alert_Kind{
	statev1.Concern_KIND_ROUTE:              donav1.Alert_KIND_ROUTE_FAILING,
	statev1.Concern_KIND_SHAPE:              donav1.Alert_KIND_RESPONSE_CHANGED,
	statev1.Concern_KIND_UNCAUGHT_ERROR:     donav1.Alert_KIND_UNCAUGHT_ERROR,
	statev1.Concern_KIND_CHECK_BREACHED:     donav1.Alert_KIND_CHECK_BREACHED,
	statev1.Concern_KIND_CHECK_WITHOUT_DATA: donav1.Alert_KIND_CHECK_WITHOUT_DATA,
	statev1.Concern_KIND_CRASHES:            donav1.Alert_KIND_CRASHING,
	statev1.Concern_KIND_TEST:               donav1.Alert_KIND_TEST_RUNNING,
}

// Suspected returns the stored warnings of a service, with their facts.
func Suspected(h *statev1.VariantHistory) (alerts []*donav1.Alert) {
	concerns, undone := h.GetSuspicions().GetConcerns(), h.GetBakeRollback()
	for _, text := range h.GetSuspicions().GetWarnings() {
		if at := slices.IndexFunc(concerns, func(c *statev1.Concern) bool { return c.Warning == text }); at >= 0 {
			alerts = append(alerts, alertOf(concerns[at]))
		} else { // the only warning without a concern
			alerts = append(alerts, &donav1.Alert{Kind: donav1.Alert_KIND_ROLLBACK_UNDONE, Text: text, Variant: undone.GetRejected()})
		}
	}
	return alerts
}

func alertOf(c *statev1.Concern) *donav1.Alert {
	alert := &donav1.Alert{Kind: cmp.Or(alertKinds[c.Kind], donav1.Alert_KIND_OTHER), Text: c.Warning, Variant: c.Variant, GoBack: c.GetGoBack()}
	if !c.Shared {
		alert.Difference = c.Difference
	}
	switch c.Kind {
	case statev1.Concern_KIND_ROUTE, statev1.Concern_KIND_SHAPE:
		alert.Route = c.Subject
	case statev1.Concern_KIND_CHECK_BREACHED, statev1.Concern_KIND_CHECK_WITHOUT_DATA:
		alert.Check = c.Subject
	}
	return alert
}
