package proxylist

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/text/textfile"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A Reader collects the proxies of a list that may have several pages. Lines and items
// are numbered across pages.
type Reader struct {
	Entries  []Entry
	Rejected []Rejected

	o        Options
	template *template
	paths    map[string][]string // of o.Fields, for JSON
	header   *header             // of the current table

	isJSON     bool
	itemsPath  []string
	itemsKnown bool // itemsPath is configured or was detected

	label   controlplanev1.Proxy_Protocol // from the key of the current JSON array
	pending []pending
	columns map[shape]*columns
	layouts map[string]int // accepted proxies by layout

	position int // of the current line or item
	full     bool
	first    map[identity]int
	logins   map[identity]*[]secret.Credential // by address: the notes that could be logins
	pages    map[[sha256.Size]byte]bool
}

type identity struct {
	protocol           controlplanev1.Proxy_Protocol
	host               string
	port               uint16
	username, password string
}

// A Page describes one part of a list.
type Page struct {
	Items    int  // accepted or rejected
	Repeated bool // it equals an earlier page and was skipped
	JSON     any  // the document, with numbers as json.Number; nil for text
}

// NewReader returns an empty reader, or an error if an option is invalid.
func NewReader(o Options) (r *Reader, err error) {
	if o.Now.IsZero() {
		o.Now = time.Now()
	}
	r = &Reader{o: o, isJSON: o.JSON || o.Items != "", first: map[identity]int{}, pages: map[[sha256.Size]byte]bool{}}
	r.columns, r.layouts = map[shape]*columns{}, map[string]int{}
	r.logins = map[identity]*[]secret.Credential{}
	if o.Template != "" {
		if r.template, err = parseTemplate(o.Template); err != nil {
			return nil, fmt.Errorf("template %w", err)
		}
	}
	return r, r.parsePaths()
}

var (
	jsonStart = regexp.MustCompile(`^\s*(\{\s*["}]|\[\s*["{\[\]])`) // not [2001:db8::1]:80
	archive   = regexp.MustCompile(`^(PK\x03\x04|\x1f.\x08)`)
)

// Add reads a page. An error means that the whole page is unusable, and follows "the list".
func (r *Reader) Add(data []byte) (page Page, err error) {
	if archive.Match(data) {
		return page, errors.New("is a spreadsheet or compressed file; export it as CSV or text")
	}
	data = textfile.DecodeUnchecked(data)
	before := r.count()
	if r.isJSON = r.isJSON || jsonStart.Match(data); r.isJSON {
		page, err = r.addJSON(data)
	} else if page.Repeated = r.repeated(data); !page.Repeated {
		r.addLines(strings.SplitN(strings.TrimSuffix(string(data), "\n"), "\n", MaxLines+1))
	}
	r.flush()
	page.Items = r.count() - before
	return page, err
}

func (r *Reader) count() int { return len(r.Entries) + len(r.Rejected) + len(r.pending) }

func (r *Reader) repeated(content []byte) bool {
	sum := sha256.Sum256(content)
	seen := r.pages[sum]
	r.pages[sum] = true
	return seen
}

// advance moves on by n lines and reports whether the list is still within its limit.
func (r *Reader) advance(n int) bool {
	if r.position += n; !r.full && (r.position > MaxLines || r.count() >= MaxLines) {
		r.add(Entry{}, fmt.Errorf("exceeds the limit of %d lines or proxies; the rest of the list is ignored", MaxLines))
		r.full = true
	}
	return !r.full
}

func (r *Reader) addLines(lines []string) {
	for i := 0; i < len(lines) && r.advance(1); i++ {
		if r.skipHeading(lines[i]) {
			continue
		}
		if r.header == nil || !strings.Contains(lines[i], r.header.delimiter) {
			r.addLine(lines[i])
			continue
		}
		extra := r.addRow(lines[i:])
		i, r.position = i+extra, r.position+extra
	}
}

// addLine reads a line that is not under a header row.
func (r *Reader) addLine(raw string) {
	if strings.ContainsRune(raw, 0) { // UTF-16 without a byte order mark
		r.add(Entry{}, textfile.ErrEncoding)
		return
	}
	line := textfile.StripComment(raw)
	if line == "" {
		return
	}
	proxies := r.splitProxies(line)
	if proxies == nil {
		e, err := r.parse(line)
		if err != nil && line != raw && !strings.Contains(raw, " # ") && strings.ContainsAny(raw, "\t\",;|") { // a cell may be empty or contain a #
			if whole, err2 := r.parse(raw); err2 == nil {
				e, err = whole, nil
			}
		}
		if err != nil && e.row == nil && r.template == nil {
			if only, ok := onlyAddress(line); ok {
				e, err = only, nil
			}
		}
		r.add(e, err)
	}
	for i := 0; i < len(proxies) && r.advance(0); i++ {
		e, err := r.parse(proxies[i])
		if err != nil {
			err = fmt.Errorf("proxy %d %w", i+1, err)
		}
		r.add(e, err)
	}
}

// onlyAddress finds the single IP:PORT in a line that has a note in brackets, as proxy scanners
// print it. Other text, which may be a title or a login with a typing error, is not searched.
func onlyAddress(line string) (e Entry, ok bool) {
	if len(line) > MaxLine || !bracketedNote.MatchString(line) || jsonStart.MatchString(line) {
		return e, false
	}
	found := 0
	for word := range strings.FieldsSeq(line) {
		if candidate, err := parseWord(strings.Trim(word, "<>")); err == nil && isAddress(candidate.Host) {
			e, found = candidate, found+1
		}
	}
	e.layout += " and ignored notes"
	return e, found == 1 && e.Credential.IsZero() && e.row == nil
}

var bracketedNote = regexp.MustCompile(`\s\[.*\]`)

func (r *Reader) parse(line string) (Entry, error) {
	switch {
	case len(line) > MaxLine:
		return Entry{}, tooLong(line)
	case r.template != nil:
		return r.parseWithTemplate(line)
	}
	e, err := parseWord(line)
	if err == nil || e.row != nil {
		return e, err
	}
	delimiter := firstDelimiter(line)
	cells, rowErr := splitRow(line, delimiter)
	switch {
	case jsonStart.MatchString(line):
		return e, errors.New("is JSON in a text list; remove the text before the JSON document")
	case rowErr != nil:
		return e, rowErr
	case len(cells) == 1 && cells[0] == line:
		return e, err
	}
	return r.parseCells(cells, delimiter)
}

var colonRow = regexp.MustCompile(`^((?:\w+://)?(?:` + hostSyntax + `):\d+):([^:@]+):([^@]*)$`)

// parseWord is ParseLine for a list, in which host:port:a:b may also be an address and notes.
func parseWord(line string) (Entry, error) {
	e, err := ParseLine(line, true)
	switch {
	case e.Credential.IsZero():
		e.layout = "host:port"
	case strings.HasSuffix(line, ":"+e.Credential.Password()):
		e.layout = "host:port:user:pass"
	case strings.Contains(line, "@"):
		e.layout = "user:pass@host:port"
	default:
		e.layout = "user:pass:host:port"
	}
	if m := colonRow.FindStringSubmatch(line); m != nil && (e.Credential.Username() == m[2] || err != nil && kindOf(m[2]) <= name) {
		if address, err := parseWord(m[1]); err == nil {
			e.row = &row{shape{delimiter: ":"}, m[2:], address}
		}
	}
	if e.Scheme {
		e.layout = "scheme://" + e.layout
	}
	return e, err
}

var containsAddress = regexp.MustCompile(`(\]|localhost|\d\.\d+\.\d+\.\d+|\w\.[A-Za-z]{2,}):\d+($|[:@/#])`)

// splitProxies returns the proxies of a line that has several, and otherwise nil. A
// delimiter may also be part of a password, so at least two pieces must look like proxies.
func (r *Reader) splitProxies(line string) []string {
	for _, delimiter := range delimiters {
		if !strings.Contains(line, delimiter) || r.template != nil && strings.Contains(r.o.Template, delimiter) {
			continue
		}
		cells, _ := splitRow(line, delimiter) // parse reports bad quoting
		var pieces []string
		var addresses, withLogin, withoutLogin int
		for _, cell := range cells {
			if cell == "" {
				continue
			}
			if pieces = append(pieces, cell); containsAddress.MatchString(cell) {
				addresses++
			} else if e, err := ParseLine(cell, true); err == nil && e.Credential.IsZero() {
				withoutLogin++
			} else if err == nil {
				withLogin++
			}
		}
		if n := len(pieces); n > 1 && (addresses > 1 || withLogin == n || withoutLogin == n) && !startsLogin(pieces[0], line) {
			return pieces
		}
	}
	return nil
}

// startsLogin reports whether the first piece only resembles an address, as john.doe:12
// does in john.doe:12,x@proxy.example:80.
func startsLogin(first, line string) bool {
	if _, rest, ok := strings.Cut(first, "://"); ok {
		first = rest
	}
	username, password, _ := strings.Cut(first, ":")
	complete := strings.Contains(password, "@") && (split(first).encoded || containsAddress.MatchString(password))
	return !complete && split(line).encoded && !strings.HasPrefix(username, "[") && hostRank(username) < manyLabels
}

// add records the result of parsing the current line or item.
func (r *Reader) add(e Entry, err error) {
	e.Line, e.Protocol = r.position, cmp.Or(e.Protocol, r.label, r.o.Protocol)
	r.pending = append(r.pending, pending{e, err})
}

func (r *Reader) admit(e Entry) error {
	switch login := !e.Credential.IsZero(); {
	case login && !r.o.Inline:
		return errCredentials
	case textfile.Check(e.Credential.Username()+e.Credential.Password()) != nil: // comments and unused columns do no harm
		return textfile.ErrEncoding
	case login && e.Protocol == controlplanev1.Proxy_PROTOCOL_SOCKS5 && e.Credential.Password() == "":
		return errors.New("has an empty password; SOCKS5 requires 1 to 255 bytes")
	case !e.Expires.IsZero() && !e.Expires.After(r.o.Now):
		return errors.New("has expired; if the list uses local times, set source.timezone")
	}
	if err := e.Check(r.o.Allow...); err != nil {
		return err
	}
	id := identity{e.Protocol, e.Host, e.Port, e.Credential.Username(), e.Credential.Password()}
	if first, again := r.first[id]; again {
		return errors.New("duplicates " + position(first, r.isJSON))
	}
	if limit := r.o.MaxEntries; limit > 0 && len(r.Entries) >= limit {
		return fmt.Errorf("exceeds the limit of %d proxies per upstream; split the list across several upstreams", limit)
	}
	r.first[id] = e.Line
	return nil
}
