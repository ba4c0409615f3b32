package releasetests

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file gives each case a name that is unique in its run, and means the same test in every run.

// unorderedSuffix ends the name of a test that did not pass on the old version, and cannot be told
// from one that did.
const unorderedSuffix = " in any order"

// maxFileDepth limits how many elements of a file's path a name gets.
const maxFileDepth = 16

// A group is the cases of one name: for each run, in the report's order.
type group [][]*Case

// identify returns the cases of each run with clean and distinct names.
func identify(runs []Run) [][]Case {
	all := make([][]Case, len(runs))
	for r, run := range runs {
		all[r] = slices.Clone(run.Cases)
		for i := range all[r] {
			c := &all[r][i]
			c.Suite, c.Name = cleanName(c.Suite, MaxSuiteBytes), cmp.Or(cleanName(c.Name, MaxNameBytes), "(unnamed)")
		}
	}
	for _, g := range groupBy(all, (*Case).fullName) {
		g.addFiles()
	}
	shuffled := map[string]bool{}
	for place, g := range groupBy(all, (*Case).place) {
		shuffled[place] = g.isShuffled()
	}
	for _, g := range groupBy(all, (*Case).fullName) {
		first := slices.Concat(g...)[0]
		g.number(!shuffled[first.place()] && g.hasStableOrder())
	}
	return all
}

func (c *Case) fullName() string { return Name(&donav1.TestCase{Suite: c.Suite, Name: c.Name}) }

func (c *Case) signature() string { return cmp.Or(c.Signature, c.Message) }

// place is the scope in which a runner keeps the order of tests, if it runs files concurrently.
func (c *Case) place() string { return c.Suite + "\n" + lastElements(c.File, 1) }

func groupBy(all [][]Case, keyOf func(*Case) string) map[string]group {
	groups := map[string]group{}
	for r, cases := range all {
		for i := range cases {
			key := keyOf(&cases[i])
			if groups[key] == nil {
				groups[key] = make(group, len(all))
			}
			groups[key][r] = append(groups[key][r], &cases[i])
		}
	}
	return groups
}

// addFiles appends as little of each file's path as tells the cases apart, because the start of the
// path may be a temporary directory.
func (g group) addFiles() {
	distinct := func(depth int) (count int) {
		for _, cases := range g {
			seen := map[string]bool{}
			for _, c := range cases {
				seen[lastElements(c.File, depth)] = true
			}
			count += len(seen)
		}
		return count
	}
	depth, most := 0, distinct(maxFileDepth)
	for distinct(depth) < most {
		depth++
	}
	for _, c := range slices.Concat(g...) {
		if file := lastElements(c.File, depth); file != "" {
			c.Name = cleanName(c.Name+" ("+file+")", MaxNameBytes)
		}
	}
}

func lastElements(path string, count int) string {
	elements := strings.FieldsFunc(path, func(r rune) bool { return r == '/' || r == '\\' })
	return strings.Join(elements[max(0, len(elements)-count):], "/")
}

// isShuffled reports whether the cases of a suite, without those that a run lacks, are in another
// order than in the first run.
func (g group) isShuffled() bool {
	counts := func(cases []*Case) map[string]int {
		byName := map[string]int{}
		for _, c := range cases {
			byName[c.Name]++
		}
		return byName
	}
	return slices.ContainsFunc(g[1:], func(later []*Case) bool {
		before, after := counts(g[0]), counts(later)
		maps.DeleteFunc(before, func(name string, count int) bool { return after[name] != count })
		common := func(cases []*Case) []*Case {
			return slices.DeleteFunc(slices.Clone(cases), func(c *Case) bool { return before[c.Name] == 0 })
		}
		return !slices.EqualFunc(common(g[0]), common(later), func(a, b *Case) bool { return a.Name == b.Name })
	})
}

// hasStableOrder reports whether nothing suggests that a position is another test in another run.
func (g group) hasStableOrder() bool {
	sameResult := func(a, b *Case) bool { return a.Outcome == b.Outcome }
	for r, cases := range g {
		switch {
		case len(cases) != len(g[0]), failureHasMoved(g[0], cases):
			return false
		case r >= 2 && !slices.EqualFunc(g[r-2], cases, sameResult): // two runs of one version
			return false
		}
	}
	return true
}

// failureHasMoved reports whether a failure has left one position, and its message is now at another.
func failureHasMoved(before, after []*Case) bool {
	left := map[string]bool{}
	for i, c := range before {
		if c.Outcome != passed && after[i].Outcome == passed {
			left[c.signature()] = true
		}
	}
	for i, c := range after {
		if c.Outcome != passed && before[i].Outcome == passed && left[c.signature()] {
			return true
		}
	}
	return false
}

// number appends " #2" and so on. Without an order, the passes get the lowest numbers, so that a name
// regresses if it passes less often. The failures that the old version has too follow the others, and
// skips come last, so that a failure is compared with a failure.
func (g group) number(isOrdered bool) {
	oldPasses, oldFailures := 0, map[string]bool{}
	for _, c := range g[0] {
		if c.Outcome == passed {
			oldPasses++
		} else {
			oldFailures[c.signature()] = true
		}
	}
	rank := func(c *Case) int {
		switch {
		case isOrdered, c.Outcome == passed:
			return 0
		case c.Outcome == skipped:
			return 3
		case oldFailures[c.signature()]:
			return 2
		}
		return 1
	}
	for _, cases := range g {
		slices.SortStableFunc(cases, func(a, b *Case) int { return cmp.Compare(rank(a), rank(b)) })
		for i := 1; i < len(cases); i++ {
			suffix := fmt.Sprintf(" #%d", i+1)
			mayHideRegression := oldPasses > 0 && i >= oldPasses && i < len(g[0])
			if !isOrdered && mayHideRegression {
				suffix += unorderedSuffix
			}
			cases[i].Name = cleanName(cases[i].Name, MaxNameBytes-len(suffix)) + suffix
		}
	}
}
