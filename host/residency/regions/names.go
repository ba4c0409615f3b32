package regions

import (
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
)

var withoutPunctuation = strings.NewReplacer(".", "", "_", "", "-", "")

// lookalike returns another of names that differs from name only in case or punctuation, or "".
func lookalike(name string, names []string) string {
	letters := withoutPunctuation.Replace(name)
	for _, other := range names {
		if other != name && strings.EqualFold(letters, withoutPunctuation.Replace(other)) {
			return other
		}
	}
	return ""
}

// Lookalike returns a region whose name differs from name only in case or punctuation, or "".
func (t *Table) Lookalike(name string) string { return lookalike(name, t.names()) }

func (t *Table) names() []string {
	if t == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(t.byName))
}

// CheckNewNames rejects a region or boundary that an earlier table lacks, if its name looks like
// another one's. A typo would otherwise split a boundary.
func (t *Table) CheckNewNames(earlier *Table) error {
	if err := checkNewNames("region", t.names(), earlier.names()); err != nil {
		return err
	}
	return checkNewNames("boundary", t.Boundaries(), earlier.Boundaries())
}

func checkNewNames(kind string, names, earlier []string) error {
	for _, name := range names {
		if other := lookalike(name, names); other != "" && !slices.Contains(earlier, name) {
			return refusal.New(refusal.Invalid, "%s %s differs from %s only in case or punctuation; use one spelling, or a distinct name", kind, name, other)
		}
	}
	return nil
}
