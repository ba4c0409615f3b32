package canary

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// noEvidence begins the host's warning about a rehearsal that compared no page.
const noEvidence = "the rehearsal is no evidence, because "

// isAboutRoute recognizes the host's warning about a route that looks worse, or whose response has changed.
func isAboutRoute(warning string) bool {
	return strings.Contains(warning, " keeps failing on ") || strings.Contains(warning, " has changed: ")
}

// rolloutWarnings returns an Event for each of the host's warnings, and for a weak rehearsal.
func (w workload) rolloutWarnings(r *donav1.RolloutStatus) (all []notice) {
	warn := func(reason, message string) {
		all = append(all, notice{event{corev1.EventTypeWarning, reason, message}, message})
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
	for _, warning := range r.GetWarnings() {
		switch warning = clip(warning); {
		case strings.HasPrefix(warning, noEvidence) && rehearsalOf(r).GetHasValue(): // reported above
		case strings.HasPrefix(warning, "the pages behind the login "):
			warn("RehearsalIncomplete", warning)
		case strings.HasPrefix(warning, "the accept list "):
			warn("AcceptList", warning)
		case strings.HasPrefix(warning, "browsers load pages "):
			problem, _, _ := strings.Cut(warning, "; ")
			warn("SessionsAtRisk", sentences(problem, w.stickyAdvice()))
		case !isAboutRoute(warning):
			warn("CanaryWarning", warning)
		}
	}
	return all
}

// suspectedRoutes returns an Event for each route that looks worse, also after the promotion. Its
// counts keep changing, which must not repeat the Event.
func suspectedRoutes(r *donav1.RolloutStatus) (all []notice) {
	for _, warning := range r.GetWarnings() {
		if subject, _, _ := strings.Cut(warning, "; "); isAboutRoute(subject) {
			all = append(all, notice{event{corev1.EventTypeWarning, "RouteSuspected", clip(warning)}, subject})
		}
	}
	return all
}

func (w workload) stickyAdvice() string {
	advice := "add --sticky to proxy.args in Dodona's chart, and route all of the site's requests to the proxy's Service"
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
