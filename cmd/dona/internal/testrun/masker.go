package testrun

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
)

// prefixLen is how many bytes of a secret index it. It is below minSecret, because a secret can be
// shorter once it is unescaped.
const prefixLen = 3

// A masker replaces the secrets that were known when it was made, also where they are escaped.
type masker struct {
	byPrefix  map[string][]spelling
	fragments map[string]bool
}

type spelling struct {
	text string
	secret
}

// A span is a part of a text to replace.
type span struct {
	start, end int
	label      string
}

func (s *secrets) masker() *masker {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &masker{byPrefix: map[string][]spelling{}, fragments: map[string]bool{}}
	for _, text := range slices.Sorted(maps.Keys(s.known)) {
		m.add(text, s.known[text])
		if plain := unescaped(text).text; plain != text && len(plain) >= prefixLen {
			m.add(plain, s.known[text])
		}
	}
	return m
}

func (m *masker) add(text string, kind secret) {
	m.byPrefix[text[:prefixLen]] = append(m.byPrefix[text[:prefixLen]], spelling{text, kind})
	for i := 0; kind.inFragment && i+fragment <= len(text); i++ {
		m.fragments[text[i:i+fragment]] = true
	}
}

func (m *masker) name(text string) string {
	return maskTokens(m.mask(text, true))
}

func (m *masker) message(text string) string {
	if len(text) > maxMessage { // without the word that is cut
		text = text[:max(0, strings.LastIndexAny(text[:maxMessage], " \n\"'"))]
	}
	return headerLine.ReplaceAllString(maskTokens(m.mask(ansi.Strip(text), false)), "${1}"+hidden)
}

// mask finds all secrets before it replaces any, so that one inside another cannot expose the rest.
func (m *masker) mask(text string, isName bool) string {
	spans := m.find(view{text: text}, isName)
	if plain := unescaped(text); plain.text != text {
		spans = append(spans, m.find(plain, isName)...)
	}
	slices.SortStableFunc(spans, func(a, b span) int { return cmp.Or(cmp.Compare(a.start, b.start), cmp.Compare(b.end, a.end)) })
	var out strings.Builder
	done := 0
	for _, s := range spans {
		if s.start >= done {
			out.WriteString(text[done:s.start] + s.label)
		}
		done = max(done, s.end)
	}
	return out.String() + text[done:]
}

func (m *masker) find(v view, isName bool) (spans []span) {
	add := func(start, length int, label string) {
		spans = append(spans, span{v.offset(start), v.offset(start + length), label})
	}
	for i := 0; i+prefixLen <= len(v.text); i++ {
		rest := v.text[i:]
		for _, s := range m.byPrefix[rest[:prefixLen]] {
			applies := s.inNames || !isName
			if applies && strings.HasPrefix(rest, s.text) {
				add(i, len(s.text), s.label)
			}
		}
		if !isName && len(rest) >= fragment && m.fragments[rest[:fragment]] {
			add(i, fragment, hidden)
		}
	}
	return spans
}

// maskTokens masks JSON web tokens and the values of Authorization, but not "basic authentication".
func maskTokens(text string) string {
	return token.ReplaceAllStringFunc(text, func(match string) string {
		start := strings.LastIndexByte(match, ' ') + 1
		if isWord(match[start:]) {
			return match
		}
		return match[:start] + hidden
	})
}
