package canary

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Annotations of a Deployment. Those that decide a release name its version, so that one that is
// left in a manifest has no effect on the next release.
const (
	annotationPrefix = "dodona/"

	settingsKey = annotationPrefix + "rollout"     // YAML
	approveKey  = annotationPrefix + "approve"     // VERSION or VERSION=STEP
	acceptKey   = annotationPrefix + "accept"      // VERSION=DIFFERENCE,...
	skipKey     = annotationPrefix + "skip-canary" // VERSION

	maxAnnotationBytes = limits.ReasonLen
)

// keyOfField maps the fields of CanaryControl to their annotations.
var keyOfField = map[string]string{"settings": settingsKey, "approve": approveKey, "accept": acceptKey, "skip": skipKey}

// control reads the annotations, and returns their problems by key. canary may be nil.
func (w workload) control(stable replicaSet, canary *replicaSet) (*donav1.CanaryControl, map[string]string) {
	control, problems := new(donav1.CanaryControl), map[string]string{}
	for key, value := range w.Annotations {
		var err error
		switch key {
		case settingsKey: // the host must reject them if they are too long, so that no rollout starts
			if strings.TrimSpace(value) != "" {
				control.Settings = strings.ToValidUTF8(value[:min(len(value), 2*maxAnnotationBytes)], "")
			}
		case approveKey, acceptKey, skipKey:
			var decision *donav1.CanaryControl
			version, argument, _ := strings.Cut(value, "=")
			version = strings.TrimSpace(version)
			decision, err = parseDecision(key, strings.TrimSpace(argument))
			switch {
			case strings.TrimSpace(value) == "": // as a chart renders an unset value
				err = nil
			case err == nil && canary == nil && key == acceptKey:
				if w.identifies(version, stable) {
					proto.Merge(control, decision)
				}
			case err != nil, canary == nil:
			case canary.isNamed(version) && !stable.isNamed(version):
				proto.Merge(control, decision)
			case !slices.ContainsFunc(w.replicaSets[1:], func(r replicaSet) bool { return r.isNamed(version) }):
				err = fmt.Errorf("%s is not a version of this Deployment; the canary is %s", limits.Quote(version), canary.describe())
			}
		default:
			if strings.HasPrefix(key, annotationPrefix) {
				err = errors.New("unknown annotation; use " + strings.Join(slices.Sorted(maps.Values(keyOfField)), ", "))
			}
		}
		if err != nil {
			problems[key] = err.Error()
		}
	}
	if proto.Size(control) == 0 {
		return nil, problems
	}
	return control, problems
}

// parseDecision reads what follows the version in an annotation.
func parseDecision(key, argument string) (*donav1.CanaryControl, error) {
	switch {
	case len(argument) > maxAnnotationBytes:
		return nil, fmt.Errorf("must be at most %d bytes", maxAnnotationBytes)
	case key == skipKey && argument != "":
		return nil, errors.New("must be only a version")
	case key == skipKey:
		return &donav1.CanaryControl{Skip: true}, nil
	case key == approveKey:
		step, err := strconv.ParseUint(cmp.Or(argument, strconv.Itoa(limits.RolloutSteps)), 10, 32)
		if err != nil || step == 0 {
			return nil, errors.New("must be VERSION or VERSION=STEP, with a step number from 1")
		}
		return &donav1.CanaryControl{Approve: uint32(step)}, nil
	}
	decision := new(donav1.CanaryControl)
	for text := range strings.FieldsFuncSeq(argument, func(r rune) bool { return r == ',' || r == '\n' }) {
		if text = strings.TrimSpace(text); text != "" {
			decision.Accept = append(decision.Accept, text)
		}
	}
	if len(decision.Accept) == 0 {
		return nil, errors.New("must be VERSION=DIFFERENCE, with commas between several differences")
	}
	return decision, nil
}

// isNamed reports whether version is the ReplicaSet's hash or one of its images.
func (r replicaSet) isNamed(version string) bool {
	return version != "" && (version == r.variant() || slices.Contains(strings.Split(r.Annotations[imageKey], ", "), version))
}

// identifies reports whether version names r, and not its predecessor too. An annotation with an
// image of both may be left from that one's release.
func (w workload) identifies(version string, r replicaSet) bool {
	predecessor, found := w.predecessor(r)
	return r.isNamed(version) && (!found || !predecessor.isNamed(version))
}

// acceptObstacle explains why no annotation can accept a difference of a version, or returns "".
func (w workload) acceptObstacle(version replicaSet) string {
	current := w.replicaSets[0]
	if version.Name == current.Name {
		return ""
	}
	return fmt.Sprintf("the Deployment has been updated to %s; set it again if you return to %s", current.describe(), version.variant())
}

// unusedAccept explains why dodona/accept has no effect on a stable version. That raises no alarm, and
// is mostly reported only during an incident, because the annotation may stay after its release.
func (w workload) unusedAccept(record string, status *donav1.VariantStatus, incidents []incident) []notice {
	warn := func(problem string) []notice {
		message := clip(acceptKey + ": " + problem)
		return []notice{{event: event{corev1.EventTypeWarning, "InvalidAnnotation", message}, key: message}}
	}
	if reason := status.GetRejected()["accept"]; reason != "" && record == recordStable {
		return warn(reason)
	}
	version, argument, _ := strings.Cut(w.Annotations[acceptKey], "=")
	version, argument = strings.TrimSpace(version), strings.TrimSpace(argument)
	decision, err := parseDecision(acceptKey, argument)
	if err != nil { // warnings reports it
		return nil
	}
	isCovered := func(warning *donav1.Alert) bool {
		return slices.ContainsFunc(differencesOf(warning), func(name string) bool { return classify.Covers(decision.Accept, name) })
	}
	for _, i := range incidents {
		identified, obstacle := w.identifies(version, i.version), w.acceptObstacle(i.version)
		switch {
		case !i.version.stable(), !slices.ContainsFunc(i.warnings, isCovered):
		case identified && obstacle != "":
			return warn("it has no effect, because " + obstacle)
		case !identified && record == recordStable:
			const format = "it has no effect, because %s does not identify the version that serves; if it is meant for that one, set it to %s=%s"
			return warn(fmt.Sprintf(format, limits.Quote(version), i.version.variant(), argument))
		}
	}
	return nil
}

// warnings reports the annotations that have no effect, and the problems of the Services.
func (w workload) warnings(record string, stable []replicaSet, status *donav1.VariantStatus) (all []event) {
	current := w.replicaSets[0]
	if !w.settled() || !current.gated() {
		return nil
	}
	_, problems := w.control(current, nil)
	if record != recordStable && record != "" {
		_, problems = w.control(stable[0], &current)
	}
	for field, key := range keyOfField {
		hasOwnEvent := key == acceptKey && record == recordStable // see unusedAccept
		if reason := status.GetRejected()[field]; reason != "" && !hasOwnEvent {
			problems[key] = explainRejection(key, reason)
		} else if _, misplaced := w.Spec.Template.Annotations[key]; misplaced {
			problems[key] = "it has no effect on the pod template; move it to the Deployment's own metadata"
		}
	}
	for _, key := range slices.Sorted(maps.Keys(problems)) {
		all = append(all, event{corev1.EventTypeWarning, "InvalidAnnotation", key + ": " + problems[key]})
	}
	if w.undiscovered != "" {
		all = append(all, event{corev1.EventTypeWarning, "InvalidService", w.undiscovered})
	}
	if record == recordHeld && w.leak != "" {
		all = append(all, event{corev1.EventTypeWarning, "CanaryExposed", w.leak})
	}
	return all
}

// explainRejection adds the remedy to the host's reason for rejecting an annotation.
func explainRejection(key, reason string) string {
	switch conflict, overrides := strings.CutSuffix(reason, "; use the dona CLI instead"); {
	case key != settingsKey:
	case overrides:
		return conflict + "; move the annotation's settings into that template with dona apply, because no canary starts until then"
	case strings.Contains(reason, "rehearse_url"):
		return reason + "; to name the site, list a full URL in rehearse_paths"
	}
	return reason
}

func (w workload) approvalCommand(r *donav1.RolloutStatus) string {
	if !strings.Contains(w.Annotations[settingsKey], "approve") { // the approval is in the service's template
		return "dona rollout approve " + w.service
	}
	return w.annotateCommand(approveKey, fmt.Sprint(w.replicaSets[0].variant(), "=", r.StepIndex+1))
}

// withKubernetesSettings adapts the host's advice about settings.
func withKubernetesSettings(text string) string {
	return withRehearsalAdvice(strings.Replace(text, "set no_traffic", "add no_traffic: true to the annotation "+settingsKey, 1))
}

// withKubectlAdvice replaces the host's advice with what kubectl can do.
func (w workload) withKubectlAdvice(text string, r *donav1.RolloutStatus) string {
	text = withKubernetesSettings(text)
	text = strings.Replace(text, "run: dona rollout promote "+w.service+" --all", "run: "+w.annotateCommand(skipKey, w.replicaSets[0].variant()), 1)
	if stable, found := w.predecessor(w.replicaSets[0]); found {
		text = strings.Replace(text, "or run: dona rollout rollback "+w.service, "or run: "+w.undoCommand(stable), 1)
	}
	command := fmt.Sprintf("dona rollout accept %s --variant %s", w.service, w.replicaSets[0].variant())
	if r.GetDifference() == "" { // the verdict is that of an earlier rollout
		return strings.Replace(text, "if that is intended, run: "+command, w.retryAdvice(), 1)
	}
	const lead = "if that is intended, "
	advice := "run: " + w.acceptCommand(comparison.Reported(r))
	if entries := comparison.Entries(r.Differences); len(entries) > 0 && len(entries) == len(r.Differences) {
		advice = fmt.Sprintf(`add accept: ["%s"] to the annotation %s, or %s`, strings.Join(entries, `", "`), settingsKey, advice)
	}
	return strings.Replace(text, lead+"run: "+command, lead+advice, 1)
}
