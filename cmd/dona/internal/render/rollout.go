package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// barWidth is the length of a bar of 100 %.
const barWidth = 40

// Rollout is what the block of a rollout is drawn from.
type Rollout struct {
	Status      *donav1.RolloutStatus
	Weights     []*donav1.VariantWeight
	Images      map[string]string // by variant
	Quarantined []string          // without the dormant ones
	Dormant     int               // quarantined variants that have long had no endpoint
	StepDwell   time.Duration     // how long a step lasts, when the caller knows it
}

// RolloutOf takes a rollout out of a service's status; nil Status = it has none.
func RolloutOf(reply *donav1.StatusReply) Rollout {
	dormant := reply.GetDormantVariants()
	return Rollout{
		Status:      reply.GetRollout(),
		Weights:     weightsInEffect(reply.GetTraffic(), reply.GetConfig().GetWeights()),
		Images:      reply.GetVariantImages(),
		Quarantined: slices.DeleteFunc(slices.Clone(reply.GetConfig().GetQuarantinedVariants()), func(v string) bool { return slices.Contains(dormant, v) }),
		Dormant:     len(dormant),
	}
}

// Ended reports whether nothing moves a rollout in this state any more.
func Ended(state donav1.RolloutStatus_State) bool {
	switch state {
	case donav1.RolloutStatus_STATE_PROMOTED, donav1.RolloutStatus_STATE_ROLLED_BACK,
		donav1.RolloutStatus_STATE_ABORTED, donav1.RolloutStatus_STATE_SUPERSEDED:
		return true
	}
	return false
}

// State is the state's name as the documentation writes it.
func State(state donav1.RolloutStatus_State) string {
	return strings.TrimPrefix(state.String(), "STATE_")
}

// Verdict is the verdict's name; what was not measured is MISSING.
func Verdict(v donav1.Verdict) string {
	if v == donav1.Verdict_VERDICT_UNSPECIFIED {
		v = donav1.Verdict_VERDICT_MISSING
	}
	return strings.TrimPrefix(v.String(), "VERDICT_")
}

func stateColor(state donav1.RolloutStatus_State) string {
	switch state {
	case donav1.RolloutStatus_STATE_PROMOTED:
		return green
	case donav1.RolloutStatus_STATE_ROLLED_BACK, donav1.RolloutStatus_STATE_ABORTED:
		return red
	case donav1.RolloutStatus_STATE_HOLDING, donav1.RolloutStatus_STATE_PAUSED:
		return yellow
	}
	return cyan
}

func verdictColor(v donav1.Verdict) string {
	switch v {
	case donav1.Verdict_VERDICT_PASS:
		return green
	case donav1.Verdict_VERDICT_BREACH:
		return red
	}
	return yellow
}

// Block draws a rollout: its steps, the weights, the evidence of each check,
// the dwell, what is missing and what is quarantined.
func (s Style) Block(r Rollout) []string {
	st := r.Status
	out := s.trafficRows(r)
	if !Ended(st.GetState()) && begun(st) {
		out = append(out, "  elapsed  "+dwell(st, r.StepDwell))
	}
	if left := timeLeft(st); left != "" {
		out = append(out, "  overall  "+left)
	}
	out = append(out, s.checks(st)...)
	if missing := missingNow(st); len(missing) > 0 && !Ended(st.GetState()) {
		out = append(out, "  missing  "+s.Warn(strings.Join(missing, "; ")))
	}
	out = append(out, canaryRows(st)...)
	if bake := st.GetBake(); bake != nil {
		out = append(out, "  bake     "+Clean(bake.GetSummary()))
	}
	if after := st.GetAfterPromotion(); after != nil {
		out = append(out, "  after promotion  "+Clean(after.GetSummary()))
	}
	if notice := attention(st); notice != "" {
		out = append(out, "  warning  "+s.Warn(notice))
	}
	out = append(out, s.quarantineRows(r)...)
	if reason := blockReason(r); reason != "" {
		out = append(out, "  reason   "+Clean(reason))
	}
	if advice := ReportAdvice(st); advice != "" {
		out = append(out, "  next     "+advice)
	}
	return out
}

// trafficRows start a block with the rollout's state, steps and weights.
func (s Style) trafficRows(r Rollout) []string {
	st := r.Status
	head := fmt.Sprintf("%s  %s -> %s  %s", s.Bold(Clean(st.GetService())), Clean(st.GetStableVariant()),
		Clean(st.GetCanaryVariant()), s.paint(stateColor(st.GetState()), State(st.GetState())))
	if st.GetId() != "" {
		head += "  " + s.Dim(Clean(st.GetId()))
	}
	out := []string{head, "  steps    " + s.steps(st)}
	for i, w := range r.Weights {
		label := "           "
		if i == 0 {
			label = "  weights  "
		}
		line := fmt.Sprintf("%s%s %-12s %3g %%", label, bar(w.GetWeight()), Clean(w.GetVariant()), float64(cmp.Or(w.GetBasisPoints(), 100*w.GetWeight()))/100)
		if image := r.Images[w.GetVariant()]; image != "" {
			line += "  " + Clean(image)
		}
		out = append(out, line)
	}
	if share := st.GetTrafficBasisPoints(); share > 0 {
		out = append(out, fmt.Sprintf("  traffic  the canary gets about %.3g %% of all requests", float64(share)/100))
	}
	return out
}

// canaryRows show the canary's unfinished calls, crashes and accepted differences.
func canaryRows(st *donav1.RolloutStatus) (out []string) {
	if st.GetCanaryAbandoned()+st.GetCanaryWaiting()+st.GetCanaryStreams()+uint64(st.GetCanaryCrashes()) > 0 {
		out = append(out, fmt.Sprintf("  canary   %d abandoned, %d waiting, %s, %s",
			st.GetCanaryAbandoned(), st.GetCanaryWaiting(), count(int(st.GetCanaryStreams()), "open stream"), count(int(st.GetCanaryCrashes()), "crash")))
	}
	if names := accepted(st); names != "" {
		out = append(out, "  accepted "+names)
	}
	return out
}

func (s Style) quarantineRows(r Rollout) []string {
	names := s.quarantined(r)
	if names == "" {
		return nil
	}
	effect := "receives no requests"
	if r.Status.GetWorker() {
		effect = "does not start"
	}
	return []string{"  quarantined  " + names + s.Dim("  ("+effect+" until the quarantine is lifted)")}
}

// quarantined names the quarantined variants and counts the dormant ones.
func (s Style) quarantined(r Rollout) string {
	names := s.Bad(list(r.Quarantined, ""))
	if r.Dormant == 0 {
		return names
	}
	return strings.TrimPrefix(names+" and "+count(r.Dormant, "dormant variant"), " and ")
}

// attention describes what the operator has to act on; empty if nothing.
func attention(st *donav1.RolloutStatus) string {
	switch {
	case st.GetAwaitingApproval():
		return "continue with: dona rollout approve " + Clean(st.GetService())
	case len(st.GetCanaryFlags()) > 0:
		return fmt.Sprintf("flags still route to %s: %s; end all exposure with: dona rollout rollback %s",
			Clean(st.GetCanaryVariant()), list(st.GetCanaryFlags(), ""), Clean(st.GetService()))
	}
	return Clean(st.GetAlarm())
}

// scheduled returns step i of the schedule; nil if the rollout has plain steps.
func scheduled(st *donav1.RolloutStatus, i int) *donav1.RolloutStep {
	if i < len(st.GetSchedule()) {
		return st.GetSchedule()[i]
	}
	return nil
}

// stepPercent is the exact share of step i, of which whole is the rounded one.
func stepPercent(st *donav1.RolloutStatus, i int, whole uint32) float64 {
	return float64(cmp.Or(scheduled(st, i).GetBasisPoints(), 100*whole)) / 100
}

// begun reports whether the first step has begun: until then, and after an end
// that came before, a rollout stands at no step.
func begun(st *donav1.RolloutStatus) bool {
	return st.GetStepStartedUnix() > 0 || st.GetStepPercent() > 0 || st.GetStepIndex() > 0
}

// steps marks the steps that were gone through (x), the one being judged (>), the
// one at which it ended otherwise (!), those that a promotion left out (-), and the
// ones to come.
func (s Style) steps(st *donav1.RolloutStatus) string {
	var parts []string
	for i, percent := range st.GetSteps() {
		parts = append(parts, s.step(st, i, percent))
	}
	if len(parts) == 0 {
		return "-"
	}
	return strings.Join(parts, "   ")
}

func (s Style) step(st *donav1.RolloutStatus, i int, percent uint32) string {
	at, mark, code := int(st.GetStepIndex()), " ", dim
	promoted := st.GetState() == donav1.RolloutStatus_STATE_PROMOTED
	switch {
	case promoted && i >= at && (at < len(st.GetSteps())-1 || st.GetStepStartedUnix() == 0): // by an operator, before the last step
		mark, code = "-", yellow
	case promoted, begun(st) && i < at:
		mark, code = "x", green
	case !begun(st) || i > at:
	case Ended(st.GetState()):
		mark, code = "!", stateColor(st.GetState())
	default:
		mark, code = ">", stateColor(st.GetState())
	}
	if st.GetWorker() {
		return s.paint(code, fmt.Sprintf("[%s] %d", mark, i+1))
	}
	return s.paint(code, fmt.Sprintf("[%s] %g %%", mark, stepPercent(st, i, percent)))
}

func bar(percent uint32) string {
	full := int(min(percent, 100)) * barWidth / 100
	if full == 0 && percent > 0 {
		full = 1
	}
	return "[" + strings.Repeat("#", full) + strings.Repeat(".", barWidth-full) + "]"
}

func dwell(st *donav1.RolloutStatus, step time.Duration) string {
	served := time.Duration(st.GetDwellMs()) * time.Millisecond
	step = cmp.Or(time.Duration(scheduled(st, int(st.GetStepIndex())).GetSeconds())*time.Second, step)
	if step <= 0 {
		return Seconds(served)
	}
	served = min(served, step)
	return fmt.Sprintf("%s of %s, %s left", Seconds(served), Seconds(step), Seconds(step-served))
}

// blockReason omits what the rows of the checks and of the elapsed time show in full.
func blockReason(r Rollout) string {
	st := r.Status
	knowsDuration := r.StepDwell > 0 || scheduled(st, int(st.GetStepIndex())).GetSeconds() > 0
	if explained(st) && knowsDuration {
		return withoutStep(shortReason(st))
	}
	return shortReason(st)
}

// explained reports whether the checks alone say why a rollout is where it is.
func explained(st *donav1.RolloutStatus) bool {
	return len(st.GetAnalysis()) > 0 && st.GetAlarm() == "" && (st.GetState() == donav1.RolloutStatus_STATE_PROGRESSING || st.GetState() == donav1.RolloutStatus_STATE_HOLDING)
}
