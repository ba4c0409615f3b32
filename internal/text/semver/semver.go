// Package semver parses and orders semantic versions, for targeting rules (internal/routing/match) and
// plugins (plugins/lock). Clients in other languages must match its behaviour.
package semver

import (
	"cmp"
	"strings"
)

// Version is a semantic version (semver.org, 2.0.0). Its numbers have any size. Build
// metadata is checked and left out: it has no precedence.
type Version struct {
	core [4]string // major, minor, patch, and a fourth number that only ParseLoose reads
	pre  string    // pre-release; empty = a release
}

// Parse reads a version. One v before it is allowed: tags have it.
func Parse(s string) (v Version, ok bool) {
	v, parts := ParseLoose(s)
	return v, parts == 3 && Normalize(s) == s
}

// Normalize writes a version with at least three numbers and no leading zeros, so 24.04
// becomes 24.4.0. It returns other text unchanged.
func Normalize(s string) string {
	v, parts := ParseLoose(s)
	if parts == 0 {
		return s
	}
	start, end := strings.IndexAny(s, "0123456789"), strings.IndexAny(s+"+", "-+")
	return s[:start] + strings.Join(v.core[:max(parts, 3)], ".") + s[end:]
}

// ParseLoose is like Parse, but accepts one to four numbers, as in 16.4 or 120.0.6099.109,
// and leading zeros after the first, as in 24.04. Missing numbers are 0. It returns how many
// there are, or 0 if s is invalid.
func ParseLoose(s string) (v Version, parts int) {
	s = strings.TrimPrefix(s, "v")
	if at := strings.IndexByte(s, '+'); at >= 0 {
		if !identifiers(s[at+1:], true) {
			return v, 0
		}
		s = s[:at]
	}
	if at := strings.IndexByte(s, '-'); at >= 0 {
		if v.pre = s[at+1:]; !identifiers(v.pre, false) {
			return v, 0
		}
		s = s[:at]
	}
	v.core = [...]string{"0", "0", "0", "0"}
	for part := range strings.SplitSeq(s, ".") {
		number := cmp.Or(strings.TrimLeft(part, "0"), "0")
		if !numeric(part) || parts == 0 && number != part || parts == len(v.core) {
			return v, 0
		}
		v.core[parts] = number
		parts++
	}
	if parts == 1 && v.pre != "" { // more likely a date
		return v, 0
	}
	return v, parts
}

// identifiers checks a list with dots between. Numbers in a pre-release have no
// leading zeros; in build metadata they may.
func identifiers(s string, build bool) bool {
	for more := true; more; {
		var id string
		id, s, more = strings.Cut(s, ".")
		if id == "" || !build && len(id) > 1 && id[0] == '0' && numeric(id) {
			return false
		}
		for i := 0; i < len(id); i++ {
			c := id[i]
			if (c < '0' || c > '9') && (c < 'A' || c > 'Z') && (c < 'a' || c > 'z') && c != '-' {
				return false
			}
		}
	}
	return true
}

func numeric(s string) bool {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return s != ""
}

// compareDigits compares two numbers without leading zeros.
func compareDigits(a, b string) int {
	return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}

// Compare is precedence (section 11): below 0 when v comes first.
func (v *Version) Compare(o *Version) int {
	for i := range v.core {
		if c := compareDigits(v.core[i], o.core[i]); c != 0 {
			return c
		}
	}
	if v.pre == "" || o.pre == "" {
		return cmp.Compare(len(o.pre), len(v.pre)) // a release comes after its pre-releases
	}
	a, b := v.pre, o.pre
	for {
		var x, y string
		var moreA, moreB bool
		x, a, moreA = strings.Cut(a, ".")
		y, b, moreB = strings.Cut(b, ".")
		if c := compareIdentifiers(x, y); c != 0 {
			return c
		}
		switch {
		case !moreA && !moreB:
			return 0
		case !moreA:
			return -1 // the longer list comes after
		case !moreB:
			return 1
		}
	}
}

func compareIdentifiers(x, y string) int {
	switch a, b := numeric(x), numeric(y); {
	case a && b:
		return compareDigits(x, y)
	case a:
		return -1 // numbers come before names
	case b:
		return 1
	}
	return strings.Compare(x, y)
}
