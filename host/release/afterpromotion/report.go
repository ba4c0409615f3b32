package afterpromotion

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// These texts have points in time instead of countdowns, so that they change only with the state.

func clock(ms int64) string { return units.FromMS(ms).UTC().Format("Jan 2 15:04:05 UTC") }

// Results returns the newest results for the promoted variant.
func (w Watch) Results() (results []*donav1.AnalysisResult) {
	if w.RolledBack() {
		return w.Rejected
	}
	for _, c := range w.Checks {
		if c.Result != nil {
			results = append(results, c.Result)
		}
	}
	return results
}

// RollbackReason explains the rollback that a check causes.
func (w Watch) RollbackReason(c *statev1.WatchedCheck) string {
	reason := fmt.Sprintf("after the promotion, %s: %s", w.Query(c).GetName(), c.Result.GetDetail())
	if c.Breaches > 1 {
		reason += fmt.Sprintf("; %d breaches in a row", c.Breaches)
	}
	return text.Line(reason)
}

// Concerns describes the checks that need attention. obstacle is why no breach can roll back.
func (w Watch) Concerns(obstacle string) (concerns []*statev1.Concern) {
	service, variant, replaced := w.Spec.Service, w.Spec.CanaryVariant, w.Spec.StableVariant
	for _, c := range w.Checks {
		q := w.Query(c)
		concern := &statev1.Concern{Kind: statev1.Concern_KIND_CHECK_BREACHED, Variant: variant, Control: replaced, Subject: q.Name, Detail: c.Breach}
		if obstacle != Migrated {
			concern.Predecessor = replaced
		}
		switch {
		case c.Ended:
		case w.RolledBack() && c.Breach != "":
			concern.Variant, concern.Control, concern.Shared = replaced, variant, true
			concern.Warning = w.restored(c) + fmt.Sprintf("; to release %s again, first run: dona rollout lift %s %[1]s", variant, service)
		case w.RolledBack():
		case c.LacksData:
			concern.Kind, concern.Detail = statev1.Concern_KIND_CHECK_WITHOUT_DATA, c.Result.GetDetail()
			concern.Warning = fmt.Sprintf("check %s has no data after the promotion of %s, so it cannot roll back; see dona rollout status %s", q.Name, variant, service)
			if !q.Advisory {
				concern.Warning += fmt.Sprintf("; %s is kept until it passes, or until %s", replaced, clock(c.DeadlineMs))
			}
		case c.Breach != "":
			concern.Obstacle = obstacle
			if q.Advisory {
				concern.Obstacle = "the check is advisory"
			}
			concern.Warning = fmt.Sprintf("check %s breached after the promotion of %s: %s", q.Name, variant, c.Breach)
			if concern.Obstacle != "" {
				concern.Warning += "; there is no rollback, because " + concern.Obstacle
			}
			concern.GoBack = new(replaced)
			concern.Warning += fmt.Sprintf("; to go back, run: dona rollout rollback %s --to %s", service, replaced)
		}
		if concern.Warning != "" {
			concerns = append(concerns, concern)
		}
	}
	return concerns
}

// Status describes a watch that is running or has ended by itself. obstacle is as for Concerns.
func (w Watch) Status(obstacle string) *donav1.AfterPromotionStatus {
	st := &donav1.AfterPromotionStatus{Variant: w.Spec.CanaryVariant, UntilUnix: w.Until().Unix()}
	switch {
	case w.RolledBack():
		st.State, st.Summary = donav1.AfterPromotionStatus_STATE_ROLLED_BACK, w.restored(w.Checks[0])
		if w.Checks[0].HasBreached {
			st.State = donav1.AfterPromotionStatus_STATE_RESTORED_BREACHES
		}
		return st
	case !w.Ended():
		st.State = donav1.AfterPromotionStatus_STATE_RUNNING
	case w.any(func(c *statev1.WatchedCheck) bool { return c.HasBreached }):
		st.State = donav1.AfterPromotionStatus_STATE_BREACHED
	case w.any(w.unchecked):
		st.State = donav1.AfterPromotionStatus_STATE_UNCHECKED
	default:
		st.State = donav1.AfterPromotionStatus_STATE_PASSED
	}
	var parts []string
	for _, c := range w.Checks {
		parts = append(parts, w.describe(c))
	}
	if !w.Ended() {
		parts = append(parts, w.consequence(obstacle))
	}
	st.Summary = strings.Join(parts, "; ")
	return st
}

// Cancelled describes a watch that ends early. What is known about a restored variant remains.
func (w Watch) Cancelled(cause string) *donav1.AfterPromotionStatus {
	st := w.Status("")
	switch {
	case st.State == donav1.AfterPromotionStatus_STATE_RESTORED_BREACHES:
	case w.RolledBack():
		st.Summary = fmt.Sprintf("%s has no result for %s, because %s", w.Query(w.Checks[0]).Name, w.Spec.StableVariant, cause)
	default:
		st.State = donav1.AfterPromotionStatus_STATE_CANCELLED
		st.Summary = fmt.Sprintf("the checks of %s ended early, because %s", w.Spec.CanaryVariant, cause)
	}
	return st
}

// RolledBackBy is the final status of a promotion that another rollout's record has rolled back.
func (w Watch) RolledBackBy(c *statev1.WatchedCheck) *donav1.AfterPromotionStatus {
	st := w.Status("")
	st.State = donav1.AfterPromotionStatus_STATE_ROLLED_BACK
	st.Summary = fmt.Sprintf("%s breached, so %s was rolled back", w.Query(c).Name, w.Spec.CanaryVariant)
	return st
}

func (w Watch) any(test func(*statev1.WatchedCheck) bool) bool {
	return slices.ContainsFunc(w.Checks, test)
}

// unchecked reports whether a check has ended without a result for its last part.
func (w Watch) unchecked(c *statev1.WatchedCheck) bool {
	lacksFinalResult := !w.Query(c).Advisory && c.DecidedMs < c.UntilMs
	return c.LacksData || c.DecidedMs < c.FromMs || lacksFinalResult
}

func (w Watch) describe(c *statev1.WatchedCheck) string {
	q, variant := w.Query(c), w.Spec.CanaryVariant
	duration := units.Seconds(q.AfterPromotionSeconds)
	var description string
	switch {
	case !c.Ended && c.LacksData:
		return fmt.Sprintf("%s has had no data for %s since %s", q.Name, variant, clock(c.DecidedMs))
	case !c.Ended && c.DecidedMs >= c.UntilMs:
		return fmt.Sprintf("%s checks %s until it passes, or until %s", q.Name, variant, clock(c.DeadlineMs))
	case !c.Ended:
		return fmt.Sprintf("%s checks %s until %s", q.Name, variant, clock(c.UntilMs))
	case w.unchecked(c):
		description = fmt.Sprintf("%s left %s unchecked: it had no data after %s", q.Name, variant, clock(c.DecidedMs))
	case c.Breach != "":
		description = fmt.Sprintf("%s still breached on %s when it ended", q.Name, variant)
	case c.HasBreached:
		description = fmt.Sprintf("%s breached on %s, and passed again", q.Name, variant)
	default:
		description = fmt.Sprintf("%s passed on %s for %s", q.Name, variant, duration)
	}
	if c.UnmeasuredMs > 0 {
		description += fmt.Sprintf(", but had no data for %s", units.Millis(uint64(c.UnmeasuredMs)).Round(time.Second))
	}
	return description
}

// consequence states what a breach would do.
func (w Watch) consequence(obstacle string) string {
	decides := func(c *statev1.WatchedCheck) bool { return !c.Ended && !w.Query(c).Advisory }
	switch {
	case obstacle != "":
		return "a breach only raises an alarm, because " + obstacle
	case !w.any(decides):
		return "a breach only raises an alarm"
	}
	return "a breach rolls back to " + w.Spec.StableVariant
}

// restored describes the check of the restored variant.
func (w Watch) restored(c *statev1.WatchedCheck) string {
	name := w.Query(c).Name
	restored, rejected := w.Variants()
	switch {
	case c.Breach != "":
		return fmt.Sprintf("%s breaches on %s too (%s), so the cause is probably elsewhere, and not in %s; the check moves no traffic again",
			name, restored, c.Breach, rejected)
	case !c.Ended:
		return fmt.Sprintf("%s checks %s from %s, to see whether %s was the cause", name, restored, clock(c.FromMs), rejected)
	case c.Result.GetVerdict() != donav1.Verdict_VERDICT_PASS:
		return fmt.Sprintf("%s had no result for %s, so it is unknown whether %s was the cause", name, restored, rejected)
	case c.HasBreached:
		return fmt.Sprintf("%s breached on %s too until %s, so the cause was probably elsewhere, and not in %s", name, restored, clock(c.DecidedMs), rejected)
	}
	return fmt.Sprintf("%s passed on %s after the rollback", name, restored)
}
