package proxylist

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/host/pool/internal/notes"
	"github.com/dodona-project/dodona/host/pool/secret"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

var errColumns = errors.New("has columns of unknown meaning; add a header row or set source.template (--template), such as host,port,_,user,pass")

// A row is an address with unnamed cells. Whether those are a login or notes is decided
// from all rows of the same shape.
type row struct {
	shape
	cells   []string // without the address and protocol
	address Entry    // the result if the cells are notes
}

type shape struct {
	delimiter string
	split     bool // the host and port are separate cells
}

// Kinds of cells, from the least to the most like a password.
const (
	note  = iota // a symbol, code, measurement or status
	name         // capitalized words, such as a place
	word         // letters in one case, or digits
	token        // anything else
	kinds
)

var kindPatterns = sync.OnceValue(func() []*regexp.Regexp {
	return []*regexp.Regexp{
		note: regexp.MustCompile(`^(?:` + strings.Join([]string{
			`[^\pL\d]*`,                  // symbols
			`[A-Z]{2}(-[A-Z!-]*)?|AS\d+`, // a country with flags, or a network
			`[(\[][\pL\d .%-]+[)\],:]|[(\[]\pL+|\pL+[)\]]`,              // words in brackets
			`\d{1,4}([.:/-]\d{1,4})+(T\d\d:.*|ms|s|%)?|\d{1,5}(ms|s|%)`, // a time, address or measurement
			`(?i:elite( proxy)?|anonymous|(high|low)([ _-]?anon\w*)?|transparent|https?|socks[45]|country|latency|ping|speed|status)`,
			`(?i:ok|success|fail(ed|ure)?|a?live|dead|working|good|bad|up|down|online|offline|fast|slow|checked|unknown|n/a|true|false|yes|no)`,
		}, "|") + `)$`),
		name: regexp.MustCompile(`^(\p{Lu}\p{Ll}+([.-]\pL*)*|\p{Lu}.* .*|\p{Lo}+)$`),
		word: regexp.MustCompile(`^([a-z]+|[A-Z]+|\d+)$`),
	}
})

func kindOf(cell string) int {
	for kind, pattern := range kindPatterns() {
		if pattern.MatchString(cell) {
			return kind
		}
	}
	return token
}

// maxJudged limits the columns that are searched for a login.
const maxJudged = 8

// columns summarizes the rows that have one shape.
type columns struct {
	rows, pairs int                   // pairs counts the rows with two cells
	kinds       [maxJudged][kinds]int // cells by column and kind
	seconds     map[string]string     // the second cell by the first
	conflict    bool                  // a first cell occurs with different second cells
}

func (c *columns) add(r *row) {
	cells := r.cells
	c.rows++
	for i, cell := range cells[:min(len(cells), maxJudged)] {
		kind := kindOf(cell)
		if i == 0 && r.delimiter != ":" && len(cell) <= 4 && strings.Trim(cell, "0123456789") == "" {
			kind = note // a row number or latency; passwords can be this short, but usernames rarely are
		}
		c.kinds[i][kind]++
	}
	if len(cells) == 2 {
		before, seen := c.seconds[cells[0]]
		c.pairs, c.conflict, c.seconds[cells[0]] = c.pairs+1, c.conflict || seen && before != cells[1], cells[1]
	}
}

// kind returns the most frequent kind in a column.
func (c *columns) kind(i int) int {
	return slices.Index(c.kinds[i][:], slices.Max(c.kinds[i][:]))
}

// areNotes reports whether a row's cells can be ignored. If not, they are a login or ambiguous.
func (c *columns) areNotes(r *row) bool {
	first, second, several := c.kind(0), c.kind(1), len(c.seconds) > 1
	switch {
	case r.delimiter == ":": // the usual vendor layout, so both columns must contradict it
		return second != token && (first == note || first == name && (second == note || several))
	case len(r.cells) == 1: // it may be the rest of a password that contains the delimiter
		return r.address.Credential.IsZero() || first <= name
	case len(r.cells) > 2:
		for i := range min(len(r.cells), maxJudged) - 1 {
			if user, pass := c.kind(i), c.kind(i+1); user >= word && (pass == token || pass == word && i == 0 && r.delimiter != " ") {
				return false
			}
		}
		return true
	case first == note || second == note || kindOf(r.cells[0]) == note && kindOf(r.cells[1]) <= name:
		return true
	}
	freeText := 2*c.pairs < c.rows
	return first != token && second != token && (first == name && (second == name || several) || several && c.conflict || freeText)
}

// pending is a parsed line or item that waits for the end of its page.
type pending struct {
	Entry
	err error
}

// flush decides what the unnamed columns mean, and admits the pending entries.
func (r *Reader) flush() {
	for _, p := range r.pending {
		if p.row != nil {
			if r.columns[p.row.shape] == nil {
				r.columns[p.row.shape] = &columns{seconds: map[string]string{}}
			}
			r.columns[p.row.shape].add(p.row)
		}
	}
	for _, p := range r.pending {
		e, err := p.Entry, p.err
		if e.row != nil && r.columns[e.row.shape].areNotes(e.row) {
			e, err = e.row.address, nil
			e.Line, e.Protocol, e.layout = p.Line, cmp.Or(e.Protocol, p.Protocol), e.layout+" and ignored notes"
			r.keepLogin(&e, p.row.cells)
		}
		if err == nil {
			err = r.admit(e)
		}
		if err != nil {
			r.Rejected = append(r.Rejected, Rejected{Line: e.Line, Reason: err.Error(), Item: r.isJSON})
			continue
		}
		r.layouts[e.layout]++
		e.row, e.layout = nil, ""
		// Detection must not downgrade configured TLS, because a login may be added later.
		e.Scheme = e.Scheme || e.Protocol == r.o.Protocol && e.Protocol == controlplanev1.Proxy_PROTOCOL_HTTPS
		r.Entries = append(r.Entries, e)
	}
	r.pending = nil
}

// keepLogin remembers notes that could be a login, in case the proxy demands one.
func (r *Reader) keepLogin(e *Entry, cells []string) {
	if len(cells) == 1 {
		cells = strings.SplitN(cells[0], ":", 2)
	}
	if !r.o.Inline || !e.Credential.IsZero() || len(cells) != 2 || cells[1] == "" {
		return
	}
	if login, err := secret.NewCredential(cells[0], cells[1]); err == nil {
		address := identity{protocol: e.Protocol, host: e.Host, port: e.Port}
		e.logins = cmp.Or(r.logins[address], new([]secret.Credential))
		r.logins[address], *e.logins = e.logins, append(*e.logins, login)
	}
}

func init() {
	notes.Logins = func(entry any) []secret.Credential { return *cmp.Or(entry.(Entry).logins, new([]secret.Credential)) }
}

// Layout describes how the accepted proxies were read, such as "host:port:user:pass" or
// "host:port and ignored notes". It contains nothing from the list.
func (r *Reader) Layout() string {
	layouts := slices.SortedFunc(maps.Keys(r.layouts), func(a, b string) int { return cmp.Or(r.layouts[b]-r.layouts[a], strings.Compare(a, b)) })
	for i, layout := range layouts {
		if len(layouts) > 1 {
			layouts[i] = fmt.Sprintf("%s (%d)", layout, r.layouts[layout])
		}
	}
	if len(layouts) > 4 {
		layouts = append(layouts[:3], "others")
	}
	return strings.Join(layouts, "; ")
}
