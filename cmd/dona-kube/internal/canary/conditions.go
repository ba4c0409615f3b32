package canary

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file adds what looks wrong with a release to the message of the condition Progressing.

const (
	reports  = "Dodona reports "
	released = "Dodona has released "
	// testRunning shows that a message quotes the host's warning about a test.
	testRunning = "a test is running"

	updateComplete = "NewReplicaSetAvailable" // the condition's reason
)

var reportedHeadline = regexp.MustCompile(reports + `.*?([.;] |$)`)

var levelNames = map[donav1.ReleaseSummary_Level]string{levelNotice: "a notice", levelWarning: "a warning", levelFailed: "a failure"}

// progressing returns the zero value if the Deployment lacks the condition.
func (w workload) progressing() appsv1.DeploymentCondition {
	at := slices.IndexFunc(w.Status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == appsv1.DeploymentProgressing })
	if at < 0 {
		return appsv1.DeploymentCondition{}
	}
	return w.Status.Conditions[at]
}

// concern describes the first incident, or else a warning about the rollout, and any running test.
// rest is the rest of the message. If that has a command, the concern has none.
func (w workload) concern(record string, r *donav1.RolloutStatus, rest string) string {
	var test, advice string
	if at := slices.IndexFunc(r.GetTypedWarnings(), isTest); at >= 0 {
		test = line.Of(r.TypedWarnings[at].Text, maxHeadlineBytes)
	}
	incidents := w.incidents(record, r)
	if s := w.summaryOfCurrent(r); record == recordHeld && s.GetLevel() >= levelWarning {
		incidents = append(incidents, incident{version: w.replicaSets[0], summary: s, goBack: wayBack(r)})
	}
	if len(incidents) == 0 {
		return test
	}
	i := incidents[0]
	if !hasCommand(rest) {
		advice = w.incidentAdvice(i)
	}
	if i.summary == nil {
		return sentences(reports+levelNames[levelWarning]+": "+line.Of(withoutCommands(i.warnings[0]), maxHeadlineBytes), test, advice)
	}
	lead := reports + levelNames[i.summary.Level] + ": "
	return sentences(lead+withEvidence(withoutRepeats(i.summary, rest), rest, lead, test, advice), test, advice)
}

// withoutRepeats removes the evidence that a condition's message already has.
func withoutRepeats(s *donav1.ReleaseSummary, message string) *donav1.ReleaseSummary {
	s = proto.CloneOf(s)
	s.Evidence = slices.DeleteFunc(s.Evidence, func(e *donav1.ReleaseSummary_Evidence) bool {
		return e.OldText == "" && strings.Contains(message, withKubernetesSettings(e.Text))
	})
	return s
}

// concernChanged compares the headlines of two messages' concerns without their counts, and their tests.
func concernChanged(old, next string) bool {
	headline := func(message string) string { return numbers.ReplaceAllString(reportedHeadline.FindString(message), "") }
	return headline(old) != headline(next) || strings.Contains(old, testRunning) != strings.Contains(next, testRunning)
}

// rollbackMessage returns the condition's message for a rolled-back version. Only one replica has the
// host's status, so the other one keeps the summary that it finds.
func (w workload) rollbackMessage(old, reason string, status *donav1.VariantStatus) string {
	plain := rolledBack + w.replicaSets[0].describe() + ": " + reason
	finding, advice := plain, ""
	if before, _, found := strings.Cut(plain, commandStart); found && strings.Contains(before, "; ") {
		at := strings.LastIndex(before, "; ")
		finding, advice = plain[:at], plain[at:]
	}
	lead := finding + "; " + reports
	if strings.HasPrefix(old, lead) && strings.HasSuffix(old, advice) {
		return old
	}
	s := w.summaryOfCurrent(status.GetRollout())
	if s.GetLevel() < levelNotice || !slices.Contains(failures, status.GetOutcome()) {
		return plain
	}
	if stable, found := w.predecessor(w.replicaSets[0]); found && advice == "" {
		advice = "; " + w.revertAdvice(stable)
	}
	lead += levelNames[s.Level] + ": "
	return lead + withEvidence(withoutRepeats(s, finding), lead, advice) + advice
}

// releasedCondition returns the condition of a stable version if its message has to change. The rest of
// the condition is up to Kubernetes by then.
func (w workload) releasedCondition(status *donav1.VariantStatus, now time.Time) *appsv1.DeploymentCondition {
	current, old := w.replicaSets[0], w.progressing()
	oldBase, concern, hadConcern := strings.Cut(old.Message, " "+reports)
	if hadConcern {
		concern = reports + concern
	}
	base, name := oldBase, current.describe()
	// Kubernetes replaces the message only when the update progresses.
	isOwn := strings.HasPrefix(base, analyzing+name) || strings.HasPrefix(base, released+name)
	if isOwn && !slices.ContainsFunc(current.pods, pod.healthy) {
		base = sentences(released+name, "the rolling update waits for its pods", current.startupProblem()) + "."
	}
	if status != nil {
		concern = ""
		if len(w.incidents(recordStable, status.Rollout)) > 0 {
			concern = w.concern(recordStable, status.Rollout, base)
		}
	}
	next, complete := old, old.Reason == updateComplete
	next.Message = strings.TrimSpace(base + " " + concern)
	countsAreOld := complete && now.Sub(old.LastUpdateTime.Time) >= detailInterval
	due := base != oldBase || concernChanged(old.Message, next.Message) || countsAreOld
	if next == old || !due || !w.keepsProgressing() {
		return nil
	}
	if complete { // otherwise that would extend the Deployment's deadline
		next.LastUpdateTime = metav1.NewTime(now)
	}
	return &next
}
