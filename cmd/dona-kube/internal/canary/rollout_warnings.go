package canary

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// noEvidence begins the Event about a rehearsal that compared no page.
const noEvidence = "the rehearsal is no evidence, because "

var (
	statusHint = regexp.MustCompile(`; see dona rollout status [^\s;]+`)
	hostAdvice = regexp.MustCompile(`; to go back, run: dona rollout rollback \S+ --to [^\s;]+` +
		`(?:; to accept it, run: dona rollout accept \S+ --variant \S+ --difference '(?:[^']|'\\'')*')?$`)
)

// withoutCommands shortens the text of a host's warning, because its commands require a login.
func withoutCommands(warning *donav1.Alert) string {
	return line.Of(statusHint.ReplaceAllString(hostAdvice.ReplaceAllString(warning.Text, ""), ""), maxTextBytes)
}

// isAboutRoute reports whether a route looks worse, or its response has changed.
func isAboutRoute(warning *donav1.Alert) bool {
	return warning.Kind == donav1.Alert_KIND_ROUTE_FAILING || warning.Kind == donav1.Alert_KIND_RESPONSE_CHANGED
}

func isTest(warning *donav1.Alert) bool { return warning.Kind == donav1.Alert_KIND_TEST_RUNNING }

// differencesOf returns what an operator can accept to resolve a warning.
func differencesOf(warning *donav1.Alert) []string {
	if warning.Difference == "" {
		return nil
	}
	return []string{warning.Difference}
}

// rolloutWarnings returns an Event for a weak rehearsal, and for each of the host's warnings that
// is not a part of an incident.
func (w workload) rolloutWarnings(r *donav1.RolloutStatus) (all []notice) {
	warn := func(reason, message string) {
		all = append(all, notice{event: event{corev1.EventTypeWarning, reason, message}, key: message})
	}
	// Unlike the host's warning, the check's result is still there after a promotion.
	switch check := rehearsalOf(r); {
	case check.GetVerdict() != donav1.Verdict_VERDICT_PASS, !check.HasValue:
	case check.Value == 0:
		warn("RehearsalIncomplete", noEvidence+withRehearsalAdvice(clip(check.Detail)))
	case check.Value == 1:
		warn("RehearsalIncomplete", "the rehearsal compared only one page: "+clip(check.Detail)+
			"; list more as full URLs in the rollout setting rehearse_paths, or follow a website's links with explore: links")
	}
	for _, warning := range r.GetTypedWarnings() {
		text := clip(warning.Text)
		switch {
		case isAboutRoute(warning), slices.Contains(r.GetSummary().GetDetails(), warning.Text):
		case isTest(warning) && warning.Variant != w.replicaSets[0].variant(): // a part of an earlier incident
		case warning.Kind == donav1.Alert_KIND_REHEARSAL_EMPTY && rehearsalOf(r).GetHasValue(): // reported above
		case warning.Kind == donav1.Alert_KIND_LOGIN_NOT_REHEARSED:
			warn("RehearsalIncomplete", text)
		case warning.Kind == donav1.Alert_KIND_ACCEPT_LIST:
			warn("AcceptList", text)
		case warning.Kind == donav1.Alert_KIND_NOT_STICKY:
			problem, _, _ := strings.Cut(text, "; ")
			warn("SessionsAtRisk", sentences(problem, w.stickyAdvice()))
		default:
			i := incident{version: w.replicaSets[0], warnings: []*donav1.Alert{warning}, goBack: warning.GoBack, accept: differencesOf(warning)}
			if version, found := w.replicaSetOf(warning.Variant); found {
				i.version = version
			}
			all = append(all, w.incidentNotice(i))
		}
	}
	return all
}

func (w workload) stickyAdvice() string {
	advice := "route all of the site's requests to the proxy's Service"
	if w.proxies.Enabled {
		advice += fmt.Sprintf(" instead of setting services.%s.join", w.service)
	}
	return advice
}

// withRehearsalAdvice adapts what the host reports about a rehearsal to Kubernetes.
func withRehearsalAdvice(text string) string {
	text = strings.ReplaceAll(text, "give dona run the site's --rehearse-url, or ", "")
	text = strings.ReplaceAll(text, "list public pages in rehearse_paths", "list the full URLs of working public pages in rehearse_paths")
	if strings.Contains(text, "cannot be reached from the host") || strings.Contains(text, "the host reaches ") {
		return text + "; check that your NetworkPolicies let Dodona's host pods connect to the application's port"
	}
	return text
}
