package canary

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func decideWith(w workload, status *donav1.VariantStatus, at time.Time) plan {
	return decide(w, answer{request: decide(w, answer{}, at).request, status: status}, at)
}

func TestWhyPodsDoNotStart(t *testing.T) {
	w := build("a:stable:oo b:held:s")
	p := w.replicaSets[0].pods[0].Pod
	p.Status.InitContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}}}
	new(Controller).trim(p)
	waiting, ended := decideWith(w, running, now.Add(time.Minute)), decideWith(w, failed, now)
	for _, text := range []string{waiting.condition.Message, waiting.notices[0].message, ended.event.message} {
		if !strings.Contains(text, "ImagePullBackOff") {
			t.Errorf("%q lacks the pod's reason", text)
		}
	}
}

func TestOnlyProgressExtendsTheDeadline(t *testing.T) {
	stuck := proto.CloneOf(running)
	stuck.Rollout.Alarm, stuck.Rollout.StepStartedUnix = "deadline", now.Unix()
	for _, c := range []struct {
		status *donav1.VariantStatus
		after  time.Duration
		want   corev1.ConditionStatus
	}{{stuck, 5 * time.Minute, "True"}, {stuck, 11 * time.Minute, "False"}, {status(donav1.VariantStatus_STATE_HELD, 0), 5 * time.Minute, "True"}} {
		w := build("a:stable:oo b:held:c")
		got := decideWith(w, c.status, now.Add(c.after)).condition
		if got.Status != c.want || !got.LastUpdateTime.Time.Equal(now) {
			t.Errorf("%v after %s: got %v", c.status, c.after, got)
		}
		if w.Status.Conditions[0] = *got; decideWith(w, c.status, now.Add(c.after+time.Minute)).condition != nil {
			t.Errorf("%v: the condition is written again", c.status)
		}
	}
	if got := decideWith(build("a:stable:oo b:held:c"), nil, now.Add(5*time.Minute)).notices; len(got) != 1 || !strings.Contains(got[0].message, "no status") {
		t.Errorf("without a host: got %v", got)
	}
}

func TestRolledBackPodsStayWhileTheyMayBeNeeded(t *testing.T) {
	deferred := status(donav1.VariantStatus_STATE_ROLLING_OUT, donav1.VariantStatus_OUTCOME_ROLLED_BACK)
	for _, c := range []struct {
		replicaSets string
		status      *donav1.VariantStatus
		want        int
	}{{"a:stable:oo b:rejected:c", failed, 1}, {"a:stable:oo b:held:c", failed, 0}, {"a:stable:ss b:rejected:c", failed, 0}, {"a:stable:oo b:rejected:c", deferred, 0}} {
		w := build(c.replicaSets)
		w.removable = true
		if got := len(decideWith(w, c.status, now).remove); got != c.want {
			t.Errorf("%s with %v: %d pods are removed, want %d", c.replicaSets, c.status, got, c.want)
		}
	}
}

func TestAStallBeforeTheFirstStepKeepsTheDeploymentsDeadline(t *testing.T) {
	pending := proto.CloneOf(running)
	pending.Rollout.State, pending.Rollout.Alarm = donav1.RolloutStatus_STATE_PENDING, "deadline"
	if got := decideWith(build("a:stable:oo b:held:c"), pending, now.Add(time.Minute)).condition; got.Status != corev1.ConditionTrue || !got.LastUpdateTime.Time.Equal(now) {
		t.Errorf("got %v", got)
	}
}

func TestOnlyAnEmptyReplicaSetIsRetried(t *testing.T) {
	for created, want := range []int{1, 0} {
		w := build("a:stable:cc")
		r := &w.replicaSets[0]
		r.pods, r.Status.Replicas = nil, int32(created) // the pod cache lags
		r.Status.Conditions = []appsv1.ReplicaSetCondition{{Type: appsv1.ReplicaSetReplicaFailure, Status: corev1.ConditionTrue, Message: rolledBack}}
		if got := len(decideWith(w, nil, now).scale); got != want {
			t.Errorf("with %d pods: got %d resizes, want %d", created, got, want)
		}
	}
}
