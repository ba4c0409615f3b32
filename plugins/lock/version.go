package lock

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/dodona-project/dodona/internal/text/semver"
)

// A Version is a semantic version (2.0.0 of the standard). The zero value is none.
type Version struct {
	text   string
	parsed semver.Version
}

// buildMetadata also matches empty identifiers, which existing lock files may contain.
var buildMetadata = regexp.MustCompile(`^[0-9A-Za-z.-]+$`)

// ParseVersion reports false for what is no semantic version, or has more than 64
// bytes.
func ParseVersion(text string) (Version, bool) {
	core, build, hasBuild := strings.Cut(text, "+")
	parsed, ok := semver.Parse(core)
	if !ok || len(text) > 64 || text[0] == 'v' || hasBuild && !buildMetadata.MatchString(build) {
		return Version{}, false
	}
	return Version{text, parsed}, true
}

func (v Version) String() string { return v.text }

// Less orders by precedence; versions that differ in build metadata only are
// ordered by their text, so that the order does not depend on where they come from.
func (v Version) Less(w Version) bool {
	return cmp.Or(v.parsed.Compare(&w.parsed), strings.Compare(v.text, w.text)) < 0
}
