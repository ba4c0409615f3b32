package residency

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
)

// An Entry is an audit entry that has been verified. Its detail is decoded on demand, because
// readers skip most entries.
type Entry struct {
	Seq    uint64
	TimeMS int64
	Kind   []byte

	rest    []byte   // the line from the actor's first character
	members []string // the actor, then the detail's keys and values; empty until decoded
}

// Parse reuses e for a line. It relies on the layout that package attest has checked. Outside its
// structure, a line has no quote without a backslash.
func (e *Entry) Parse(seq uint64, line []byte) (err error) {
	_, line, _ = bytes.Cut(line, []byte(`,"time_ms":`))
	digits, line, _ := bytes.Cut(line, []byte(`,`))
	_, line, _ = bytes.Cut(line, []byte(`","kind":"`))
	e.Kind, e.rest, _ = bytes.Cut(line, []byte(`","actor":"`))
	e.Seq, e.members = seq, e.members[:0]
	e.TimeMS, err = strconv.ParseInt(string(digits), 10, 64)
	return err
}

// Actor returns the identity that caused the entry.
func (e *Entry) Actor() string {
	e.decode()
	return e.members[0]
}

// Value returns a key of the detail, or "". It shares memory with the rest of the entry.
func (e *Entry) Value(key string) string {
	e.decode()
	for i := 1; i < len(e.members); i += 2 {
		if e.members[i] == key {
			return e.members[i+1]
		}
	}
	return ""
}

// Detail returns a copy of the detail.
func (e *Entry) Detail() map[string]string {
	e.decode()
	detail := make(map[string]string, len(e.members)/2)
	for i := 1; i < len(e.members); i += 2 {
		detail[e.members[i]] = e.members[i+1]
	}
	return detail
}

// Span returns the period of a summary, or the time of another entry.
func (e *Entry) Span() Span {
	from, fromErr := strconv.ParseInt(e.Value("from_ms"), 10, 64)
	to, toErr := strconv.ParseInt(e.Value("to_ms"), 10, 64)
	if fromErr != nil || toErr != nil {
		return Span{e.TimeMS, e.TimeMS}
	}
	return Span{min(from, e.TimeMS), to}
}

func (e *Entry) decode() {
	if len(e.members) > 0 {
		return
	}
	rest := string(e.rest)
	escapes := strings.IndexByte(rest, '\\') >= 0
	next := func() {
		var text string
		text, rest = cutString(rest, escapes)
		e.members = append(e.members, text)
	}
	next()
	rest = rest[len(`,"detail":`):]
	for strings.HasPrefix(rest, `{"`) || strings.HasPrefix(rest, `,"`) {
		rest = rest[2:]
		next()
		rest = rest[len(`:"`):]
		next()
	}
}

// cutString decodes a JSON string whose opening quote has been read, and returns what follows it.
func cutString(s string, escapes bool) (text, rest string) {
	if !escapes {
		text, rest, _ = strings.Cut(s, `"`)
		return text, rest
	}
	end := 0
	for ; s[end] != '"'; end++ {
		if s[end] == '\\' {
			end++
		}
	}
	if json.Unmarshal([]byte(`"`+s[:end+1]), &text) != nil {
		text = s[:end] // not reached: the escapes were checked
	}
	return text, s[end+1:]
}
