package main

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

// lineRange includes both of its ends.
type lineRange struct{ first, last int }

func (r lineRange) overlaps(other lineRange) bool {
	return r.first <= other.last && other.first <= r.last
}

var (
	newName     = regexp.MustCompile(`(?m)^\+\+\+ b/([^\t\n]+)`)
	hunks       = regexp.MustCompile(`(?m)^@@ -\S+ \+(\d+).*((?:\n[-+\\].*)*)`)
	addedLine   = regexp.MustCompile(`(?m)^\+\t*(.*)`)
	removedLine = regexp.MustCompile(`(?m)^-\t*(.*)`)
)

// changedLines returns the lines of each Go file in the working tree that were added or
// changed after commit, apart from those that only moved. Every line of an untracked file is new.
func changedLines(dir, commit string) (map[string][]lineRange, error) {
	diff, err := git(dir, "diff", "--no-color", "--no-ext-diff", "--dst-prefix=b/", "--find-renames",
		"--unified=0", "--inter-hunk-context=0", commit, "--", "*.go")
	if err != nil {
		return nil, err
	}
	removed := map[string]bool{}
	for _, line := range removedLine.FindAllStringSubmatch(diff, -1) {
		removed[line[1]] = true
	}
	changes := map[string][]lineRange{}
	for patch := range strings.SplitSeq(diff, "\ndiff --git ") {
		name := newName.FindStringSubmatch(patch)
		if name == nil { // the file was deleted, or only renamed
			continue
		}
		for _, hunk := range hunks.FindAllStringSubmatch(patch, -1) {
			first, err := strconv.Atoi(hunk[1])
			if err != nil {
				return nil, err
			}
			for i, line := range addedLine.FindAllStringSubmatch(hunk[2], -1) {
				if !removed[line[1]] {
					changes[name[1]] = append(changes[name[1]], lineRange{first + i, first + i})
				}
			}
		}
	}
	untracked, err := git(dir, "ls-files", "--others", "--exclude-standard", "--", "*.go")
	if err != nil {
		return nil, err
	}
	for name := range strings.Lines(untracked) {
		changes[strings.TrimSuffix(name, "\n")] = []lineRange{{1, math.MaxInt}}
	}
	return changes, nil
}

func git(dir string, args ...string) (string, error) {
	cmd := exec.Command("git", append([]string{"-C", dir, "-c", "core.quotePath=false"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w", args[0], err)
	}
	return string(out), nil
}
