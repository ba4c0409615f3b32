package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/semver"
)

const (
	sourceVersionFile = "internal/process/buildinfo/version.go"
	maxVersionLength  = 64 // built-in plugins report the version, and the host rejects longer ones
)

var sourceVersion = regexp.MustCompile(`(?m)^const Source = "(\d+\.\d+\.\d+)(-dev)?"$`)

// resolveVersion validates the given version. If that is empty, it returns the tag of an
// unmodified checkout, or else a development version.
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
		if semver.Canonical(version)+semver.Build(version) != version || len(version[1:]) > maxVersionLength {
			return "", committed, fmt.Errorf("VERSION must be a semantic version such as 1.2.3 or 1.2.3-rc.1, of at most %d bytes, got %q", maxVersionLength, given)
		}
	case len(head) != 2:
		return "", committed, errors.New("cannot read the version from git; set VERSION")
	default:
		dirty := len(git("status", "--porcelain")) > 0
		if version = highestTag(); version == "" || dirty {
			if version, err = developmentVersion(committed, head[0]); err != nil {
				return "", committed, err
			}
		}
		if dirty {
			version += "+dirty"
		}
	}
	return version[1:], committed.UTC(), nil
}

// developmentVersion has the form that buildinfo gives a plain go build. The time comes
// first, so that package managers sort development builds by age.
func developmentVersion(committed time.Time, commit string) (string, error) {
	text, err := os.ReadFile(sourceVersionFile)
	if err != nil {
		return "", err
	}
	match := sourceVersion.FindSubmatch(text)
	if match == nil {
		return "", fmt.Errorf("%s declares no version", sourceVersionFile)
	}
	return fmt.Sprintf("v%s-dev.%s-%.12s", match[1], committed.UTC().Format("20060102150405"), commit), nil
}

// highestTag returns the highest version tag of HEAD, or "".
func highestTag() string {
	tags := slices.DeleteFunc(git("tag", "--points-at", "HEAD"), func(tag string) bool { return semver.Canonical(tag) != tag })
	return slices.MaxFunc(append(tags, ""), semver.Compare)
}

// git returns the words that a git command prints, which are none outside a checkout.
func git(args ...string) []string {
	out, _ := exec.Command("git", args...).Output()
	return strings.Fields(string(out))
}
