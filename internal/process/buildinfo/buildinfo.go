// Package buildinfo reports the version of the running program. Every Dodona program
// calls it for its version command, logs and metrics.
package buildinfo

import (
	"cmp"
	"regexp"
	"runtime/debug"
	"strings"
)

const module = "github.com/dodona-project/dodona"

// version is set by make dist with the linker's -X flag.
var version string

// development is the version of an untagged build, even of a release commit.
var development = "v" + strings.TrimSuffix(Source, "-dev") + "-dev"

// pseudoVersion matches the time and commit that end the module version of an untagged commit.
var pseudoVersion = regexp.MustCompile(`[-.](\d{14}-[0-9a-f]{12}(\+dirty)?)$`)

// Version returns the program's semantic version, with a leading v. A build that is
// neither a tagged release nor versioned by make dist has a development version such as
// v0.3.0-dev, followed by the commit's time and hash if the build recorded them.
func Version() string { return VersionOr(development) }

// VersionOr is like [Version], but returns fallback if the build recorded no version.
func VersionOr(fallback string) string {
	info, _ := debug.ReadBuildInfo()
	return cmp.Or(version, recorded(info), fallback)
}

// recorded derives the version from what the go command recorded, or returns "".
// A program that embeds Dodona gets the version that it requires, unless that is replaced.
func recorded(info *debug.BuildInfo) string {
	if info == nil {
		return ""
	}
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if !strings.HasPrefix(m.Path+"/", module+"/") || m.Replace != nil || !strings.HasPrefix(m.Version, "v") {
			continue
		}
		// Without tags a pseudo-version starts with v0.0.0, which sorts before every release.
		if match := pseudoVersion.FindStringSubmatch(m.Version); match != nil {
			return development + "." + match[1]
		}
		if strings.HasSuffix(m.Version, "+dirty") {
			return development + "+dirty"
		}
		return m.Version
	}
	return ""
}
