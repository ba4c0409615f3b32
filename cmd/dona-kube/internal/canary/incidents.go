package canary

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An incident is what looks wrong with one version, before or after its promotion. It is one Event.
type incident struct {
	version  replicaSet
	summary  *donav1.ReleaseSummary // nil if the summary is about something else
	warnings []*donav1.Alert
	goBack   string   // a variant
	accept   []string // differences
}

// incidents returns those of the current version, and of the stable one that serves beside it.
// The host still reports the warnings about a replaced version for a moment.
func (w workload) incidents(record string, r *donav1.RolloutStatus) (all []incident) {
	current, s := w.replicaSets[0], r.GetSummary()
	active := map[string]replicaSet{}
	if record == recordStable || record == recordHeld {
		active[current.variant()] = current
	}
	if stable, found := w.predecessor(current); found && record != recordStable {
		active[stable.variant()] = stable
	}
	main := incident{
		summary: s, goBack: wayBack(r), accept: actionOf(s, donav1.ReleaseSummary_Action_KIND_ACCEPT).GetDifferences(),
	}
	for _, warning := range r.GetTypedWarnings() {
		summarized := slices.Contains(s.GetDetails(), warning.Text)
		variant := cmp.Or(warning.Variant, s.GetVariant(), current.variant())
		version, isActive := active[variant]
		switch {
		case !isActive, !summarized && !isAboutRoute(warning): // rolloutWarnings has the latter
		case summarized && variant == s.Variant && describesFault(s):
			main.warnings = append(main.warnings, warning)
		case summarized && isTest(warning): // a part of another incident
		default:
			other := incident{version: version, warnings: []*donav1.Alert{warning}, accept: differencesOf(warning)}
			if variant != s.GetVariant() || s.Level != levelNotice {
				other.goBack = warning.GoBack
			}
			all = append(all, other)
		}
	}
	version, isActive := active[s.GetVariant()]
	if len(main.warnings) > 0 || isActive && failsAsSuccessor(r) {
		main.version = version
		all = slices.Insert(all, 0, main)
	}
	return all
}

// failsAsSuccessor reports the alarm about a promoted version's failures on no particular route. A
// version that only lacks pods, as during an undo, is no incident.
func failsAsSuccessor(r *donav1.RolloutStatus) bool {
	s := r.GetSummary()
	isAlarm := func(a *donav1.Alert) bool {
		return a.Kind == donav1.Alert_KIND_SUCCESSOR_FAILING && a.Variant == s.Variant
	}
	return s.GetLevel() >= levelWarning && slices.ContainsFunc(r.TypedAlarms, isAlarm)
}

// describesFault is false for a summary that only asks an operator to continue or cancel the rollout.
func describesFault(s *donav1.ReleaseSummary) bool {
	return s.Level >= levelNotice && actionOf(s, donav1.ReleaseSummary_Action_KIND_ABORT) == nil
}

var numbers = regexp.MustCompile(`\d+`)

// subjects returns what the incident is about, without counts. The routes come from the warnings,
// because the evidence may leave some out, and has other labels too.
func (i incident) subjects() (all []string, areRoutes bool) {
	for _, warning := range i.warnings {
		if isAboutRoute(warning) {
			// The host names a route by its hash until enough users have requested it.
			all = append(all, fmt.Sprint("route ", classify.RouteHash(warning.Route)))
		}
	}
	switch {
	case len(all) > 0:
		return all, true
	case i.summary == nil:
		return []string{subjectOf(i.warnings[0])}, false
	}
	for _, e := range i.summary.Evidence {
		all = append(all, e.Label)
	}
	return append(all, ""), false // there may be no evidence
}

// subjectOf tells warnings apart. Those of no particular kind differ only in their texts.
func subjectOf(warning *donav1.Alert) string {
	if warning.Kind != donav1.Alert_KIND_OTHER {
		return fmt.Sprintln(warning.Kind, warning.Check, warning.Difference)
	}
	finding, _, _ := strings.Cut(warning.Text, "; ")
	return numbers.ReplaceAllString(finding, "")
}

// incidentNotice returns an Event that is posted again only for another subject or level. Instead of
// the Deployment's revision, its topics have that of the predecessor. That changes only with a return
// to it, after which a release of the same version is a new one, and needs another undo command.
func (w workload) incidentNotice(i incident) notice {
	n := notice{event: event{corev1.EventTypeWarning, "CanaryWarning", w.describeIncident(i)}}
	subjects, areRoutes := i.subjects()
	if areRoutes {
		n.reason = "RouteSuspected"
	}
	release := i.version.variant()
	if predecessor, found := w.predecessor(i.version); found {
		release += fmt.Sprint(" after ", predecessor.revision())
	}
	for _, subject := range slices.Sorted(slices.Values(subjects)) {
		atAnyLevel := release + ": " + subject
		if i.summary == nil {
			n.topics = append(n.topics, atAnyLevel)
			continue
		}
		n.topics = append(n.topics, i.summary.Level.String()+" "+atAnyLevel)
		n.covered = append(n.covered, atAnyLevel)
	}
	n.key = strings.Join(n.topics, "\n")
	return n
}

// incidentAdvice returns the commands that work in the Deployment's present state.
// A notice, such as a fault that the old version has too, has no undo, because that would not help.
func (w workload) incidentAdvice(i incident) string {
	advice := w.goBackAdvice(i.version, i.goBack)
	if len(i.accept) == 0 || w.acceptObstacle(i.version) != "" {
		return advice
	}
	return sentences(advice, "to accept it, run: "+w.acceptCommand(i.accept))
}

// describeIncident keeps the host's warnings beside the summary, because scripts match their phrases.
func (w workload) describeIncident(i incident) string {
	headline, advice := headlineOf(i.summary), w.incidentAdvice(i)
	room := budgetBeside(headline, detailsLabel, advice)
	var details []string
	for _, warning := range i.warnings {
		details = append(details, withoutCommands(warning))
	}
	if len(details) > 0 {
		const minBytes = 128
		details[0] = line.Of(details[0], max(minBytes, int(*room)-len("; ")))
		*room -= budget(len("; ") + len(details[0]))
	}
	if i.summary == nil {
		return sentences(details[0], advice)
	}
	parts := append([]string{headline}, room.take(evidenceOf(i.summary)...)...)
	if len(details) > 0 {
		details = append(details[:1], room.take(details[1:]...)...)
		details[0] = detailsLabel + details[0]
	}
	now := strings.TrimSuffix(line.Of(i.summary.Now, maxTextBytes), ".")
	parts = append(parts, room.take(now, w.describeImages(i))...)
	return sentences(paragraph(append(parts, sentences(details...))...), advice)
}

const detailsLabel = "Details: "

// describeImages explains the names in a summary, which are hashes.
func (w workload) describeImages(i incident) string {
	text := "Versions: " + i.version.describe()
	if predecessor, found := w.predecessor(i.version); found {
		text += ", after " + predecessor.describe()
	}
	return text
}
