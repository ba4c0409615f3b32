package canary

import (
	"crypto/sha256"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// restartKey is the annotation of a pod template that kubectl rollout restart sets.
const restartKey = "kubectl.kubernetes.io/restartedAt"

// failedSettingsKey is the ConfigMap's key for the settingsHash with which a ReplicaSet was rolled back.
func failedSettingsKey(r metav1.Object) string { return "settings_" + string(r.GetUID()) }

func (w workload) settingsHash() string {
	settings := strings.TrimSpace(w.Annotations[settingsKey])
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(settings)))
}

// failedSettings returns the settingsHash at the time of the current ReplicaSet's rollback. If the
// record has none, the settings count as unchanged.
func (w workload) failedSettings() string {
	if current := w.replicaSets[0]; isRejected(current.record) && current.failedSettings != "" {
		return current.failedSettings
	}
	return w.settingsHash()
}

// unusedSettings warns if the settings have changed since a rollback, and the host neither rejects
// them nor retries the version because of their accept list.
func (w workload) unusedSettings(status *donav1.VariantStatus) []notice {
	waits := status.GetCause() == donav1.VariantStatus_CAUSE_QUEUED || status.GetCause() == donav1.VariantStatus_CAUSE_BLOCKED
	staysFailed := status != nil && !waits
	if !staysFailed || status.Rejected["settings"] != "" || w.failedSettings() == w.settingsHash() {
		return nil
	}
	message := fmt.Sprintf("%s stays rolled back, because changing %s starts no canary; %s", w.replicaSets[0].describe(), settingsKey, w.retryAdvice())
	return []notice{{event: event{corev1.EventTypeWarning, "RetryRequired", message}, key: w.settingsHash()}}
}

func (w workload) retryAdvice() string {
	const format = "to try again, give the pod template's annotation %s a new value, or run: %s"
	return fmt.Sprintf(format, restartKey, w.rolloutCommand("restart"))
}
