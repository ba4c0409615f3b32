package match

import (
	"slices"
	"strings"
	"unicode/utf8"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxScanned is the number of strings up to which a scan is faster than a map.
const maxScanned = 8

func (m *Matcher) addStrings(values []string) {
	if len(values) <= maxScanned {
		m.texts = slices.Clone(values)
		return
	}
	if m.fold {
		m.folded = make(map[uint64][]string, len(values))
		for _, v := range values {
			h := foldHash(v)
			m.folded[h] = append(m.folded[h], v)
		}
		return
	}
	m.set = make(map[string]struct{}, len(values))
	for _, v := range values {
		m.set[v] = struct{}{}
	}
}

// Literal is Text for the operators from IN to EXISTS. Unlike Text, it does not make s
// escape to the heap.
func (m *Matcher) Literal(s string) Verdict {
	found := m.operator == donav1.Condition_OPERATOR_EXISTS
	texts := m.texts
	if m.set != nil {
		_, found = m.set[s]
	} else if m.folded != nil {
		texts = m.folded[foldHash(s)]
	}
	for i := 0; i < len(texts) && !found; i++ {
		switch v := texts[i]; m.operator {
		case donav1.Condition_OPERATOR_STARTS_WITH:
			found = strings.HasPrefix(s, v) || m.fold && hasPrefixFold(s, v)
		case donav1.Condition_OPERATOR_ENDS_WITH:
			found = strings.HasSuffix(s, v) || m.fold && hasSuffixFold(s, v)
		case donav1.Condition_OPERATOR_CONTAINS:
			found = strings.Contains(s, v) || m.fold && containsFold(s, v)
		default:
			found = m.equal(s, v)
		}
	}
	return m.member(found)
}

func (m *Matcher) equal(a, b string) bool { return a == b || m.fold && strings.EqualFold(a, b) }

// Case folding keeps the number of runes but not of bytes, so these count runes.

func hasPrefixFold(s, prefix string) bool {
	for prefix != "" {
		_, n := utf8.DecodeRuneInString(s)
		_, k := utf8.DecodeRuneInString(prefix)
		if !strings.EqualFold(s[:n], prefix[:k]) {
			return false
		}
		s, prefix = s[n:], prefix[k:]
	}
	return true
}

func hasSuffixFold(s, suffix string) bool {
	start := len(s)
	for range suffix {
		_, n := utf8.DecodeLastRuneInString(s[:start])
		start -= n
	}
	return strings.EqualFold(s[start:], suffix)
}

func containsFold(s, part string) bool {
	for i := range s {
		if hasPrefixFold(s[i:], part) {
			return true
		}
	}
	return false
}
