package rehearsal

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
)

// dona-kube recognizes these texts, and replaces what does not apply to Kubernetes.
const (
	listAdvice    = "give dona run the site's --rehearse-url, or list public pages in rehearse_paths"
	unnamedAdvice = "the request had Host: localhost; if the application checks that header, " +
		"give dona run the site's --rehearse-url, or list a full URL in rehearse_paths"
)

// isUnnamed reports whether a page is requested from localhost, because the site's name is unknown.
func (p *page) isUnnamed() bool { return strings.HasPrefix(p.Url, "/") }

// baselineAdvice is for a rehearsal in which stable responded, but served no page.
func (r *run) baselineAdvice() string {
	if slices.ContainsFunc(r.pages, (*page).isUnnamed) {
		return unnamedAdvice
	}
	return listAdvice
}

// mayRejectHost reports whether a new check of the Host header could explain a page's difference.
func (r *run) mayRejectHost(p *page) bool {
	switch p.loss.symptom {
	case classify.ClientError.String():
		return p.isUnnamed()
	case classify.Denied.String(), classify.NotFound.String(), classify.Redirect.String():
		return p.isUnnamed() && len(r.working()) == 0 // otherwise the page itself has changed
	}
	return false
}
