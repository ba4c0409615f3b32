package trial

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A result completes the sentence "the new version ...".
type result string

const (
	passed  result = "passes"
	failed  result = "fails"
	noData  result = "has no data"
	errored result = "returns an error"
)

type outcome struct {
	result result
	detail string
}

// timeLimit keeps a trial within the time that the host waits for a member, even if a command
// is tried both as a probe and as an analysis.
const timeLimit = 45 * time.Second

// An Upgrade compares a new version with the serving one. The zero value is ready.
type Upgrade struct {
	errors, changes []string
	unfinished      int
	// Of the finished targets: all, and those for which neither version has a result.
	tried, undecided int
	// Of the targets that the serving version passes: all, and those that the new one fails.
	passing, failing int
}

// Compare calls both versions of a plugin on its targets, one call at a time.
func (u *Upgrade) Compare(ctx context.Context, serving, candidate Caller, targets []Target) {
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	for _, t := range targets {
		before, after := t.call(ctx, serving), t.call(ctx, candidate)
		if after.result != before.result && after.result != passed { // the target may have had a bad moment
			if again, control := t.call(ctx, candidate), t.call(ctx, serving); ctx.Err() == nil {
				before, after = control, again
			}
		}
		if ctx.Err() != nil {
			u.unfinished++
			continue
		}
		u.tried++
		if before.result == noData && after.result == noData {
			u.undecided++
		}
		if before.result == passed {
			if u.passing++; after.result == failed {
				u.failing++
			}
		}
		text := fmt.Sprintf("%s: the running version %s, and the new one %s (%s)", t.name, before.result, after.result, after.detail)
		if after.result == errored && before.result != errored {
			u.errors = append(u.errors, text)
		} else if after.result == errored || after.result != before.result {
			u.changes = append(u.changes, text)
		}
	}
}

// Verdict returns an error if the new version is broken, and otherwise what deserves a look.
func (u *Upgrade) Verdict() (warning string, err error) {
	warnings := u.changes
	switch {
	case len(u.errors) > 0:
		return "", errors.New(strings.Join(u.errors, "; "))
	case u.failing > 0 && u.failing == u.passing:
		return "", errors.New("it fails every target that the running version passes; " + strings.Join(u.changes, "; "))
	case u.undecided > 0 && u.undecided == u.tried:
		warnings = append(warnings, "neither version returned a result, so the trial did not test the new one")
	}
	if u.unfinished > 0 {
		warnings = slices.Insert(warnings, 0, fmt.Sprintf("%d targets were not tried within %s", u.unfinished, timeLimit))
	}
	return strings.Join(warnings, "; "), nil
}
