package testrun

import (
	"encoding/json"
	"html"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxEscapeLevels limits the work for a text such as "%252525...".
const maxEscapeLevels = 6

var (
	// escape matches the escapes of string literals, URLs and markup. A surrogate pair is one escape.
	escape = regexp.MustCompile(strings.ReplaceAll(
		`\\u[dD][89abAB]HEX{2}\\uHEX{4}|\\(?:xHEX{2}|uHEX{4}|UHEX{8}|u\{HEX{1,6}\}|[0-3][0-7]{2}|[abfnrtv[:punct:]])|%HEX{2}|&#?\w{1,32};`,
		"HEX", "[[:xdigit:]]"))
	// ambiguous matches what encoders spell differently, and each byte that is not UTF-8.
	ambiguous = regexp.MustCompile(`[\\+\x{FFFD}]`)
)

// A view is a text that was derived from another one.
type view struct {
	text    string
	offsets []int // in the original, of each byte and of the end; nil if the text is the original
}

func (v view) offset(i int) int {
	if v.offsets == nil {
		return i
	}
	return v.offsets[i]
}

// unescaped returns the form that a text has in common with all of its escaped spellings. It is only
// for comparisons, because it also decodes what merely looks like an escape.
func unescaped(text string) view {
	v := view{text: text}
	for range maxEscapeLevels {
		next := v.replace(escape, decodeEscape)
		if next.text == v.text {
			break
		}
		v = next
	}
	return v.replace(ambiguous, func(match string) string {
		switch {
		case match == `\`:
			return ""
		case match == "+":
			return " "
		case !utf8.ValidString(match): // Python and JavaScript write Latin-1 as \xf6
			return string(rune(match[0]))
		}
		return match
	})
}

func (v view) replace(pattern *regexp.Regexp, replacement func(string) string) view {
	matches := pattern.FindAllStringIndex(v.text, -1)
	if matches == nil {
		return v
	}
	var text []byte
	var offsets []int
	done := 0
	copyUntil := func(end int) {
		for ; done < end; done++ {
			text, offsets = append(text, v.text[done]), append(offsets, v.offset(done))
		}
	}
	for _, match := range matches {
		before := v.text[match[0]:match[1]]
		after := replacement(before)
		if after == before {
			continue
		}
		copyUntil(match[0])
		for i := range len(after) {
			text, offsets = append(text, after[i]), append(offsets, v.offset(done))
		}
		done = match[1]
	}
	copyUntil(len(v.text))
	return view{string(text), append(offsets, v.offset(done))}
}

// decodeEscape returns an invalid escape as it is.
func decodeEscape(match string) string {
	switch {
	case match[0] == '&':
		return html.UnescapeString(match)
	case match[0] == '%':
		text, _ := url.PathUnescape(match) // two hexadecimal digits are valid
		return text
	case strings.HasPrefix(match, `\u{`):
		code, _ := strconv.ParseInt(strings.Trim(match, `\u{}`), 16, 32) // likewise
		return string(rune(code))
	}
	text, err := strconv.Unquote(`"` + match + `"`)
	switch {
	case err == nil, json.Unmarshal([]byte(`"`+match+`"`), &text) == nil: // only JSON has surrogates
		return text
	case len(match) == 2: // punctuation
		return match[1:]
	}
	return match
}
