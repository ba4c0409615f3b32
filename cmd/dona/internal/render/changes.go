package render

import (
	"fmt"
	"strings"

	"github.com/rogpeppe/go-internal/diff"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Applied lists the changes that were made to a service, with their impact.
func Applied(s *donav1.ServiceChanges) []string {
	return changes(s, ": applied", func(_, _ string) []string { return nil })
}

// Diff shows the changes that would be made to a service, line by line.
func Diff(s *donav1.ServiceChanges) []string {
	if s.Revision == "" { // the regions have none
		return changes(s, ":", lineDiff)
	}
	return changes(s, fmt.Sprintf(" (revision %s):", s.Revision), lineDiff)
}

func changes(s *donav1.ServiceChanges, heading string, details func(before, after string) []string) []string {
	if len(s.Changes) == 0 {
		heading = ": unchanged"
	}
	lines := []string{s.Service + heading}
	for _, c := range s.Changes {
		lines = append(append(lines, "  "+c.Action+" "+c.Path), details(c.Before, c.After)...)
		for _, impact := range c.Impact {
			lines = append(lines, "    impact: "+impact)
		}
	}
	for i, line := range lines {
		lines[i] = Clean(line)
	}
	return lines
}

func lineDiff(before, after string) (lines []string) {
	if before == after {
		return []string{"    (secret values are not shown)"}
	}
	const headerLines = 4 // three for the files and one for the first hunk
	unified := strings.TrimSuffix(string(diff.Diff("a", []byte(before), "b", []byte(after))), "\n")
	for _, line := range strings.Split(unified, "\n")[headerLines:] {
		if strings.HasPrefix(line, "@@") {
			line = " ..."
		}
		lines = append(lines, "    "+line[:1]+" "+line[1:])
	}
	return lines
}
