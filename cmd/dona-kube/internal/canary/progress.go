package canary

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	deadlineExceeded = "ProgressDeadlineExceeded" // the only reason that kubectl and Helm treat as a failure
	rolledBack       = "Dodona rolled back "      // also in the admission policy's message
	analyzing        = "Dodona is analyzing "

	detailInterval = 30 * time.Second // between updates of a condition whose headline is the same
	briefWait      = 10 * time.Second // gets no Event
	maxTextBytes   = 1 << 10          // the limit for a note in the API group events.k8s.io
)

// A notice is an Event about a lasting state. It is posted once for each revision and key.
type notice struct {
	event
	key string
	// An incident outlasts a revision. It is posted if one of its topics is new, and then also
	// counts for the covered ones.
	topics, covered []string
}

// An activity is what a held canary is doing.
type activity struct {
	headline string // has no counter or time
	detail   string
	waiting  bool
	problem  bool // it needs attention
	lasting  bool // the wait is known not to be brief
}

// progress returns the Progressing condition if it has to change, and the notices about a held canary.
func (w workload) progress(record string, status *donav1.VariantStatus, now time.Time) (*appsv1.DeploymentCondition, []notice) {
	old := w.progressing()
	next, name, age := old, w.replicaSets[0].describe(), now.Sub(old.LastUpdateTime.Time)
	var notices []notice
	switch reason, rejected := strings.CutPrefix(record, recordRejected); {
	case w.replicas() == 0:
	case rejected:
		if message := w.rollbackMessage(old.Message, reason, status); old.Message != message {
			next.Status, next.Reason, next.Message, next.LastUpdateTime = corev1.ConditionFalse, deadlineExceeded, message, metav1.NewTime(now)
		}
	case status != nil:
		a := w.activity(status)
		if !w.Spec.Paused {
			next = w.heldCondition(old, a, status, now)
		}
		lasting := a.lasting || age >= briefWait || status.Rollout.GetAwaitingApproval()
		if !a.waiting || lasting || next.Status == corev1.ConditionFalse {
			notices = append(notices, w.activityNotice(a, status.Rollout))
		}
	case strings.HasPrefix(old.Message, analyzing+name+": "+notStarted), strings.HasPrefix(old.Message, analyzing+name+": "+stalled):
	// A standby replica has no status either, but the active one would have updated the condition.
	case old.Status == corev1.ConditionTrue && age > w.deadline()/3+detailInterval:
		notices = append(notices, activity{headline: "the controller gets no status from Dodona's hosts", waiting: true, problem: true}.notice(name))
	}
	if next == old || !w.keepsProgressing() {
		return nil, notices
	}
	if next.Status != old.Status {
		next.LastTransitionTime = metav1.NewTime(now)
	}
	return &next, notices
}

// keepsProgressing is false if Kubernetes has not set the condition, or would remove it.
func (w workload) keepsProgressing() bool {
	return w.progressing().Type != "" && w.deadline() != math.MaxInt32*time.Second
}

func (w workload) deadline() time.Duration {
	return time.Duration(ptr.Deref(w.Spec.ProgressDeadlineSeconds, math.MaxInt32)) * time.Second
}

// heldCondition extends the Deployment's deadline only while the rollout is within its own.
func (w workload) heldCondition(old appsv1.DeploymentCondition, a activity, status *donav1.VariantStatus, now time.Time) appsv1.DeploymentCondition {
	headline, age := analyzing+w.replicaSets[0].describe()+": "+a.headline, now.Sub(old.LastUpdateTime.Time)
	rollout, next := status.Rollout, old
	message := sentences(headline, extend(a.detail, w.concern(recordHeld, rollout, sentences(headline, a.detail))))
	changed := !strings.HasPrefix(old.Message, headline) || concernChanged(old.Message, message)
	progressing := status.State == donav1.VariantStatus_STATE_ROLLING_OUT && rollout.GetAlarm() == ""
	due := changed || old.Status == corev1.ConditionFalse || age > w.deadline()/3 || old.Message != message && age >= detailInterval
	stepOverdue := rollout.GetStepStartedUnix() > 0 && now.Sub(time.Unix(rollout.StepStartedUnix, 0)) > w.deadline()
	switch {
	case progressing && due, strings.HasPrefix(old.Message, rolledBack):
		next.Status, next.Reason, next.Message, next.LastUpdateTime = corev1.ConditionTrue, "ReplicaSetUpdated", message, metav1.NewTime(now)
	case rollout.GetAlarm() != "" && old.Status == corev1.ConditionTrue && stepOverdue:
		next.Status, next.Reason, next.Message = corev1.ConditionFalse, deadlineExceeded, message
	case changed:
		next.Message = message
	}
	return next
}

// Headlines with which the condition is not refreshed.
const (
	notStarted = "its rollout has not started"
	stalled    = "the rollout exceeded its progress deadline"
)

func (w workload) activity(status *donav1.VariantStatus) activity {
	r, startup := status.Rollout, w.replicaSets[0].startupProblem()
	step := fmt.Sprintf("step %d of %d", r.GetStepIndex()+1, len(r.GetSteps()))
	a := activity{waiting: true}
	switch {
	case status.State != donav1.VariantStatus_STATE_ROLLING_OUT:
		a.headline = notStarted
		if status.Cause != donav1.VariantStatus_CAUSE_QUEUED {
			a.headline = sentences(notStarted, strings.TrimPrefix(status.Reason, "waiting: "))
		}
	case r.GetAlarm() != "":
		a.headline, a.detail, a.problem = stalled, sentences(startup, w.proxies.Problem, w.missing(r)), true
	case startup != "" && r.GetTrafficBasisPoints() == 0:
		a.headline, a.detail, a.problem = "its pods do not start", startup, true
	case r.GetState() == donav1.RolloutStatus_STATE_PENDING:
		a.headline, a.detail = "the first step has not started", sentences(withRehearsalAdvice(r.Reason), w.undiscovered)
	case r.GetAwaitingApproval():
		a.headline, a.detail = step+" awaits approval", "it has passed its checks; to continue, run: "+w.approvalCommand(r)
	case r.GetState() == donav1.RolloutStatus_STATE_PAUSED:
		a.headline = "an operator paused " + step
	case !slices.ContainsFunc(w.replicaSets[0].pods, pod.healthy):
		a.headline = "no canary pod is running"
	case w.getsNoRequests(r):
		return w.idleActivity(r)
	case w.joinProblem(r) != "":
		a.headline, a.detail, a.problem = "no proxy is in its Service", w.proxies.Problem, true
	case r.GetState() == donav1.RolloutStatus_STATE_HOLDING:
		a.headline, a.detail, a.problem = step+" lacks evidence", w.missing(r), true
	default:
		a.headline, a.detail, a.waiting = step+" is running", sentences(w.share(r), timeLeft(r)), false
		if r.GetDwellMs() >= uint64(briefWait.Milliseconds()) { // until then, checks only await their first result
			a.detail = sentences(a.detail, w.missing(r))
		}
	}
	return a
}

func (a activity) notice(name string) notice {
	n := notice{event: event{corev1.EventTypeNormal, "CanaryProgressing", name + ": " + sentences(a.headline, a.detail)}, key: a.headline}
	if a.waiting {
		n.reason = "CanaryWaiting"
	}
	if a.problem {
		n.kind = corev1.EventTypeWarning
	}
	return n
}

// activityNotice adds the summary to the Event about a wait, unless that has nothing to report.
func (w workload) activityNotice(a activity, r *donav1.RolloutStatus) notice {
	n := a.notice(w.replicaSets[0].describe())
	if !a.waiting || w.summaryOfCurrent(r).GetLevel() < levelNotice {
		return n
	}
	var advice string
	if stable, found := w.replicaSetOf(wayBack(r)); found && a.problem {
		advice = w.revertAdvice(stable)
	}
	n.message = w.summarize(r, n.message, advice)
	return n
}

func (w workload) share(r *donav1.RolloutStatus) string {
	of := "the requests that Dodona routes"
	if w.proxies.Enabled {
		of = "the Service's requests"
	}
	return fmt.Sprintf("the canary gets about %.3g%% of %s", float64(r.GetTrafficBasisPoints())/100, of)
}

func timeLeft(r *donav1.RolloutStatus) string {
	if r.GetSecondsLeft() == 0 {
		return ""
	}
	return fmt.Sprintf("about %d min left", (r.SecondsLeft+59)/60)
}

// missing lists the checks that keep the rollout from advancing.
func (w workload) missing(r *donav1.RolloutStatus) (text string) {
	for _, check := range r.GetAnalysis() {
		if check.Verdict != donav1.Verdict_VERDICT_PASS && !check.Advisory {
			text = sentences(text, check.Name+": "+w.withKubectlAdvice(check.Detail, r))
		}
	}
	if r.GetState() != donav1.RolloutStatus_STATE_HOLDING {
		return clip(text)
	}
	text = clip(cmp.Or(text, w.withKubectlAdvice(r.Reason, r)))
	if r.CanaryRequests == 0 && r.RequestsNeeded > 0 && !w.proxies.Enabled {
		return sentences(text, w.joinAdvice())
	}
	return text
}

// sentences joins the parts that are not empty.
func sentences(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

// clip limits a text. It removes the last command too, which may be incomplete.
func clip(text string) string {
	if len(text) > maxTextBytes {
		text = text[:maxTextBytes]
		if at := strings.LastIndex(text, commandStart); at >= 0 {
			text = text[:max(0, strings.LastIndex(text[:at], "; "))]
		}
	}
	return strings.ToValidUTF8(text, "")
}

// report returns the workload's alarm, if any.
func (w workload) report(record string, stable []replicaSet, status *donav1.VariantStatus) string {
	current := w.replicaSets[0]
	reason, rejected := strings.CutPrefix(record, recordRejected)
	switch setting := cmp.Or(w.unsafeStrategy(), w.problem); {
	case rejected:
		return fmt.Sprintf("%s was rolled back; revert the template or run kubectl rollout undo --to-revision=%d: %s", current.describe(), stable[0].revision(), reason)
	case !current.gated():
	case current.note == noteReleased:
		return current.describe() + " serves: " + stableDeleted
	case current.note == noteCutOff:
		return current.describe() + " serves: " + stableCutOff
	case status.GetState() == donav1.VariantStatus_STATE_QUARANTINED:
		return current.describe() + " was rolled back after its promotion; revert the template or run kubectl rollout undo"
	case setting != "":
		return "updates get no canary: " + setting
	case status != nil && !status.Automatic:
		return "updates get no canary: " + notAutomatic
	default:
		return cmp.Or(w.leak, w.joinProblem(status.GetRollout()))
	}
	return ""
}
