package residencyreport

import "slices"

// A Term explains a word of a report to a reader. Each field but the first two may be empty.
type Term struct {
	Name, Label, Meaning string
	Tone                 string // of a status
	Unit                 string // what a gap's count counts
}

// Statuses explains the statuses of the report's flows.
func (r *Report) Statuses() (terms []Term) {
	for _, s := range statuses {
		if slices.ContainsFunc(r.Flows, func(f Flow) bool { return f.status == s }) {
			terms = append(terms, Term{Name: s.Name, Label: s.Label, Meaning: s.Meaning, Tone: s.Tone})
		}
	}
	return terms
}

// Reasons explains the reasons of the report's gaps.
func (r *Report) Reasons() (terms []Term) {
	for _, group := range r.gapGroups() {
		term := Term{Name: string(group.Reason), Label: group.Title, Meaning: group.Meaning, Unit: group.Unit}
		if !slices.Contains(terms, term) {
			terms = append(terms, term)
		}
	}
	return terms
}
