package rehearsal

import (
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// dona-kube recognizes these texts, and replaces what does not apply to Kubernetes.
const (
	listAdvice    = "give dona run the site's --rehearse-url, or list public pages in rehearse_paths"
	unnamedAdvice = "the request had Host: localhost; if the application checks that header, " +
		"give dona run the site's --rehearse-url, or list a full URL in rehearse_paths"
)

// isUnnamed reports whether a page is requested from localhost, because the site's name is unknown.
func (p *page) isUnnamed() bool { return strings.HasPrefix(p.Url, "/") }

// ProtocolAdvice is part of the detail if stable does not speak HTTP/1.
const ProtocolAdvice = "it does not speak HTTP/1.1; services with gRPC, HTTP/2 or their own TLS are judged only by their traffic"

// adviceFor returns "" unless a response shows why stable served no page.
func adviceFor(stable *fetch.View) string {
	switch {
	case stable.SpeaksOtherProtocol():
		return ProtocolAdvice
	case stable.Status == http.StatusUnauthorized:
		return "set explore_login to a test account or a header with a token, or list public pages in rehearse_paths"
	}
	return ""
}

// baselineAdvice is for a rehearsal in which stable responded, but served no page.
func (s *summary) baselineAdvice() string {
	if s.baseline.advice != "" {
		return s.baseline.advice
	}
	if slices.ContainsFunc(s.ledger.pages, (*page).isUnnamed) {
		return unnamedAdvice
	}
	return listAdvice
}

// mayRejectHost reports whether a new check of the Host header could explain a page's difference.
func (s *summary) mayRejectHost(p *page) bool {
	switch p.loss.Symptom {
	case classify.ClientError.String():
		return p.isUnnamed()
	case classify.Denied.String(), classify.NotFound.String(), classify.Redirect.String():
		return p.isUnnamed() && len(s.ledger.working()) == 0 // otherwise the page itself has changed
	}
	return false
}

// protectedVariants names those that respond like a gateway that requires a credential.
func (s *summary) protectedVariants() (names []string) {
	for _, v := range []*fetch.Variant{s.stable, s.canary} {
		if v.DeniesFirstPage {
			names = append(names, v.Name)
		}
	}
	return names
}

// basePathOf returns the path under which a page expects to be served, if none of its files is found.
func basePathOf(w *fetch.View) string {
	broken := slices.DeleteFunc(w.BrokenFiles(), func(f fetch.CheckedFile) bool { return !f.Kind.IsCode() })
	loadsCode := w.Loaded.Working > 0 || w.IsRendered() && w.Shown.LoadsCode()
	if loadsCode || len(broken) == 0 || strings.Count(broken[0].Path, "/") < 2 {
		return ""
	}
	return "/" + discover.TopDirectory(broken[0].Path) + "/"
}
