package main

import (
	"cmp"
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
	newName    = regexp.MustCompile(`(?m)^\+\+\+ b/([^\t\n]+)`)
	hunkHeader = regexp.MustCompile(`(?m)^@@ -\S+ \+(\d+)(?:,(\d+))? @@`)
)

// changedLines returns the lines of each Go file in the working tree that were added or
// changed after commit. Every line of an untracked file is new.
func changedLines(dir, commit string) (map[string][]lineRange, error) {
	diff, err := git(dir, "diff", "--no-color", "--no-ext-diff", "--dst-prefix=b/", "--find-renames",
		"--unified=0", "--inter-hunk-context=0", commit, "--", "*.go")
	if err != nil {
		return nil, err
	}
	changes := map[string][]lineRange{}
	for patch := range strings.SplitSeq(diff, "\ndiff --git ") {
		name := newName.FindStringSubmatch(patch)
		if name == nil { // the file was deleted, or only renamed
			continue
		}
		for _, hunk := range hunkHeader.FindAllStringSubmatch(patch, -1) {
			first, err := strconv.Atoi(hunk[1])
			if err != nil {
				return nil, err
			}
			count, err := strconv.Atoi(cmp.Or(hunk[2], "1"))
			if err != nil {
				return nil, err
			}
			if count > 0 {
				changes[name[1]] = append(changes[name[1]], lineRange{first, first + count - 1})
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
