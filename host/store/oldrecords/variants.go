package oldrecords

import (
	"regexp"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func convertHistory(h *statev1.VariantHistory) {
	for _, v := range h.Variants {
		convertVariant(v)
	}
	convertGate(h.PromotionWatch.GetSpec())
	convertGate(h.BakeRollback.GetSpec())
	convertChecks(h.PromotionWatch.GetRejected()...)
	for _, check := range h.PromotionWatch.GetChecks() {
		convertChecks(check.Result)
	}
	if h.Suspicions != nil {
		convertSuspicions(h.Suspicions, h.BakeRollback.GetAlarm())
	}
}

// convertVariant updates the record of a host up to 0.9.0.
func convertVariant(v *statev1.VariantRecord) {
	if v.Blocker == "it is the fallback until visitors have used its successor" {
		v.Blocker = "it is the standby until visitors have used its successor"
	}
	if v.Cause == donav1.VariantStatus_CAUSE_UNSPECIFIED && isWithdrawal(v.Reason) {
		v.Cause = donav1.VariantStatus_CAUSE_WITHDRAWN
	}
	if v.FailuresAccepted { // a successor with only accepted failures is no longer recorded as failing
		v.FailingSuccessor, v.FailingSymptom, v.FailuresAccepted = "", "", false
	}
}

var goBackAdvice = regexp.MustCompile(`; to go back, run: dona rollout rollback \S+ --to ([^\s;]+)` +
	`(?:; to accept it, run: dona rollout accept \S+ --variant \S+ --difference '(?:[^']|'\\'')*')?$`)

// convertSuspicions leaves only warnings with their facts, and the alarm about an undone rollback.
func convertSuspicions(s *statev1.Suspicions, undoneAlarm string) {
	// Hosts up to 0.7.0 stored no facts. The next tick derives the warnings again from the outcomes, and
	// until then Suspicions.kept keeps the earlier variants running.
	s.Warnings = slices.DeleteFunc(s.Warnings, func(text string) bool {
		return text != undoneAlarm && !slices.ContainsFunc(s.Concerns, func(c *statev1.Concern) bool { return c.Warning == text })
	})
	for _, c := range s.Concerns {
		if c.GoBack != nil {
			continue
		}
		c.GoBack = new("")
		if match := goBackAdvice.FindStringSubmatch(c.Warning); match != nil { // 0.8.0 stored it only there
			c.GoBack = &match[1]
		}
	}
}
