package main

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// resolveVersion validates the given version or, if it is empty, derives one as the go
// command does: the commit's tag or a pseudo-version, with +dirty for local changes.
func resolveVersion(given string) (version string, committed time.Time, err error) {
	head := git("log", "-1", "--no-show-signature", "--format=%H %cI")
	committed = time.Now().Truncate(time.Second)
	if len(head) == 2 {
		if committed, err = time.Parse(time.RFC3339, head[1]); err != nil {
			return "", committed, err
		}
	}
	switch {
	case given != "":
		version = "v" + strings.TrimPrefix(given, "v")
		if semver.Canonical(version)+semver.Build(version) != version {
			return "", committed, fmt.Errorf("VERSION must be a semantic version such as 1.2.3 or 1.2.3-rc.1, got %q", given)
		}
	case len(head) != 2:
		return "", committed, errors.New("cannot read the version from git; set VERSION")
	default:
		if version = highestTag("--points-at"); version == "" {
			version = module.PseudoVersion("", highestTag("--merged"), committed, head[0][:12])
		}
		if len(git("status", "--porcelain")) > 0 {
			version += "+dirty"
		}
	}
	return version[1:], committed.UTC(), nil
}

// highestTag returns the highest version tag with that relation to HEAD, or "".
func highestTag(relation string) string {
	tags := slices.DeleteFunc(git("tag", relation, "HEAD"), func(tag string) bool { return semver.Canonical(tag) != tag })
	return slices.MaxFunc(append(tags, ""), semver.Compare)
}

// git returns the words that a git command prints, which are none outside a checkout.
func git(args ...string) []string {
	out, _ := exec.Command("git", args...).Output()
	return strings.Fields(string(out))
}
