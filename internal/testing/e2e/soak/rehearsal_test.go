//go:build linux

package soak

import (
	"fmt"
	"regexp"
)

var comparedPages = regexp.MustCompile(`no difference on [1-9]\d* pages?`)

// rehearses selects the operations that release during the faults. Some seeds of two-releases are
// left out, so that its bad version still reaches the gate.
func (s scenario) rehearses() bool {
	return s.operation == "old-export" || s.operation == "two-releases" && s.seed%2 == 0
}

// bakes selects the sites with the bake setting: those of every other block of 10,000 seeds.
func (s scenario) bakes() bool { return s.seed/10_000%2 == 1 }

// requireRehearsal checks that a rehearsal compared pages before a variant was promoted. Without
// that, a host that cannot reach the site would pass every rehearsal.
func (s *site) requireRehearsal(variant string) {
	report := s.dona("rollout report site --variant %s", variant)
	if !comparedPages.MatchString(report) {
		s.require(recovery, fmt.Errorf("no rehearsal compared the pages of %s: %s", variant, report))
	}
	s.history.event("the rehearsal of %s found %s", variant, comparedPages.FindString(report))
}
