package match

import (
	"runtime"
	"slices"
	"sync"
	"unicode"
	"weak"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// longLists has the matcher of each live condition with more than MaxValues values.
// Successive snapshots share their unchanged flags, so only the first builds the table.
var longLists sync.Map // weak.Pointer[donav1.Condition] to longList

type longList struct {
	values  []string // to detect a condition that was modified
	matcher *Matcher
}

// cachedMatcher returns an earlier result for a condition, or nil. m has its operator.
func cachedMatcher(c *donav1.Condition, m *Matcher) *Matcher {
	if len(c.GetValues()) <= MaxValues {
		return nil
	}
	entry, _ := longLists.Load(weak.Make(c))
	if l, ok := entry.(longList); ok && l.matcher.operator == m.operator && l.matcher.fold == m.fold && slices.Equal(l.values, c.Values) {
		return l.matcher
	}
	return nil
}

func cacheMatcher(c *donav1.Condition, m *Matcher) {
	if len(c.GetValues()) > MaxValues {
		key := weak.Make(c)
		longLists.Store(key, longList{slices.Clone(c.Values), m})
		runtime.AddCleanup(c, longLists.Delete, any(key))
	}
}

// foldHash is equal for strings that are equal under strings.EqualFold. It is FNV-1a over
// the smallest case of each rune.
func foldHash(s string) uint64 {
	h := uint64(14695981039346656037)
	for _, r := range s {
		smallest := r
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			smallest = min(smallest, other)
		}
		h = (h ^ uint64(smallest)) * 1099511628211
	}
	return h
}
