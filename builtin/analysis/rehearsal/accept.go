package rehearsal

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// entries names the difference of every page. Many in one directory become a prefix, unless that
// would also cover a page that still works.
func (s *summary) entries(differing []*page) (entries []string) {
	var names []string
	for _, p := range differing {
		names = append(names, p.differences()...)
	}
	names = distinct(names)
	for _, name := range names {
		if !classify.Covers(entries, name) {
			entries = append(entries, s.widen(name, names))
		}
	}
	return entries
}

// isAcceptedSingly reports whether a wider name for a symptom would excuse too much.
func isAcceptedSingly(symptom string) bool {
	return symptom == classify.ChangedField || symptom == comparison.Exposed
}

// widen returns the longest suitable prefix of a name, or else the name.
func (s *summary) widen(name string, names []string) string {
	symptom, _, _ := strings.Cut(name, ":")
	if isAcceptedSingly(symptom) {
		return name
	}
	for segments := strings.Split(name, "/"); len(segments) > 1; segments = segments[:len(segments)-1] {
		prefix := []string{strings.Join(segments, "/") + classify.AnyBelow}
		hidden := func(p *page) bool { return p.outcome == works && classify.Covers(prefix, symptom+":"+p.exactName()) }
		covered := len(names) - len(classify.Uncovered(prefix, names))
		if covered > maxNamed && !slices.ContainsFunc(s.ledger.pages, hidden) {
			return prefix[0]
		}
	}
	return name
}
