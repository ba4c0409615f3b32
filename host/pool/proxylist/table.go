package proxylist

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const (
	maxRowLines = 20 // spanned by the quoted cells of one row
	maxColumns  = 256
)

var (
	delimiters = []string{"\t", ",", ";", "|", " "}
	errQuote   = errors.New("has an unbalanced quotation mark")

	notHeader    = regexp.MustCompile(`[:.]\d|(^|[\t,;|])[ "]*\d+[ "]*($|[\t,;|])`)
	protocolName = regexp.MustCompile(`(?i)^(https?|socks([45][ah]?)?)$`)
)

// firstDelimiter returns a space only if the line has no other delimiter before its
// second word.
func firstDelimiter(line string) string {
	line = textfile.Trim(line)
	if rest, quoted := strings.CutPrefix(line, `"`); quoted {
		_, line, _ = strings.Cut(rest, `"`)
	}
	if i := strings.IndexAny(line, "\t,;|"); i >= 0 && len(strings.Fields(line[:i])) <= 1 {
		return line[i : i+1]
	}
	return " "
}

// splitRow splits a CSV record. Unlike encoding/csv, it trims only unquoted cells, and
// allows a quotation mark inside those without also allowing unterminated ones.
func splitRow(row, delimiter string) (cells []string, err error) {
	padding := func(r rune) bool { return textfile.IsSpace(r) && (r != '\t' || delimiter != "\t") }
	for more := true; more && len(cells) <= MaxLines; {
		var cell string
		if row = strings.TrimLeftFunc(row, padding); !strings.HasPrefix(row, `"`) {
			cell, row, more = strings.Cut(row, delimiter)
			cells = append(cells, textfile.Trim(cell))
			continue
		}
		end := 0
		for strings.HasPrefix(row[end:], `"`) { // again after a doubled quotation mark
			n := strings.IndexByte(row[end+1:], '"')
			if n < 0 {
				return nil, errQuote
			}
			end += n + 2
		}
		cells = append(cells, strings.ReplaceAll(row[1:end-1], `""`, `"`))
		if cell, row, more = strings.Cut(row[end:], delimiter); textfile.StripComment(cell) != "" {
			return nil, errQuote
		}
	}
	return cells, nil
}

// trimCells removes the empty cells after the first keep.
func trimCells(cells []string, keep int) []string {
	for len(cells) > keep && cells[len(cells)-1] == "" {
		cells = cells[:len(cells)-1]
	}
	return cells
}

type header struct {
	delimiter string
	names     []string // normalized
}

// skipHeading reports whether a line is blank, a comment, Excel's sep= line or a header
// row. A header row applies to the lines after it, unless there is a template.
func (r *Reader) skipHeading(line string) bool {
	trimmed := textfile.Trim(line)
	if rest := strings.Trim(trimmed, "\t,;| \""); rest == "" || rest == "sep=" {
		return true
	}
	comment := trimmed[0] == '#'
	if len(line) > MaxLine || notHeader.MatchString(line) {
		return comment
	}
	for _, delimiter := range delimiters {
		names, _ := splitRow(line, delimiter) // none if the quoting is for another delimiter
		if len(names) < 2 || len(names) > maxColumns || comment && (names[0] != "#" || delimiter == " ") {
			continue
		}
		for i, name := range names {
			names[i] = normalize(name)
			if r.header != nil && !slices.Contains(r.header.names, names[i]) && hostRank(name) > singleLabel {
				return false // a row with a missing port
			}
		}
		// With spaces, a title such as "Proxy list" must not count as a header.
		if slices.ContainsFunc(names, r.namesHost) && (delimiter != " " || !slices.ContainsFunc(names, func(name string) bool { return fieldOf[name] == "" })) {
			if r.template == nil {
				r.header = &header{delimiter, names}
			}
			return true
		}
	}
	return comment || r.count() == 0 && r.namesHost(normalize(line))
}

func (r *Reader) namesHost(name string) bool {
	if column, ok := r.o.Fields[fieldHost]; ok {
		return name == normalize(column)
	}
	return fieldOf[name] == fieldHost
}

// addRow reads the table row that starts at lines[0], and returns how many further lines
// it spans.
func (r *Reader) addRow(lines []string) (extra int) {
	cells, err := splitRow(lines[0], r.header.delimiter)
	for n := 1; err != nil && n < min(len(lines), maxRowLines) && len(lines[0])+len(lines[n]) <= MaxLine; n++ {
		if cells, err = splitRow(strings.Join(lines[:n+1], "\n"), r.header.delimiter); err == nil {
			extra = n
		}
	}
	if err != nil {
		r.add(Entry{}, err)
		return 0
	}
	e, err := r.parseRow(cells)
	if err != nil && extra > 0 { // a stray quotation mark must not hide the next rows
		extra, err = 0, errQuote
	}
	r.add(e, err)
	return extra
}

func (r *Reader) parseRow(cells []string) (Entry, error) {
	names := r.header.names
	if cells = trimCells(cells, len(names)); len(cells) > len(names) {
		return Entry{}, fmt.Errorf("has %d columns, but the header has %d; quote values that contain the delimiter", len(cells), len(names))
	}
	if slices.Contains([]string{"total", "subtotal", "sum", "count"}, normalize(cells[0])) {
		return Entry{}, errors.New("is a summary row, not a proxy")
	}
	named := map[string]string{}
	for i, cell := range cells {
		if before, twice := named[names[i]]; twice && before != cell && fieldOf[names[i]] != "" {
			return Entry{}, fmt.Errorf("has two %s columns; rename one or %s", fieldOf[names[i]], templateHint)
		}
		named[names[i]] = cell
	}
	return r.parseNamed(named, func(field string) (string, bool) {
		value, ok := named[normalize(r.o.Fields[field])]
		return value, ok
	})
}

// parseCells reads a row without column names: an address in one or two cells, a protocol,
// and a login or notes. The result assumes a login; flush replaces it if they are notes.
func (r *Reader) parseCells(cells []string, delimiter string) (Entry, error) {
	for cells = trimCells(cells, 0); len(cells) > 0 && cells[0] == ""; {
		cells = cells[1:]
	}
	if len(cells) == 1 {
		return parseWord(cells[0])
	}
	best, tie, split, address, rest := singleLabel, false, false, Entry{}, []string(nil)
	consider := func(candidate string, from, to int) {
		e, err := parseWord(candidate)
		if rank := hostRank(e.Host); err == nil && rank >= best {
			best, tie, split, address, rest = rank, rank == best, to-from == 2, e, slices.Concat(cells[:from], cells[to:])
		}
	}
	for i, cell := range cells[:min(len(cells), 4)] {
		consider(cell, i, i+1)
		if i+1 < len(cells) && hostRank(cell) > singleLabel {
			consider(net.JoinHostPort(strings.Trim(cell, "[]"), wholeNumber.ReplaceAllString(cells[i+1], "$1")), i, i+2)
		}
	}
	if best == singleLabel || slices.ContainsFunc(rest, func(cell string) bool { return hostRank(cell) > best }) {
		return Entry{}, errors.New("has no recognizable host and port; correct it, add a header row or " + templateHint)
	} else if tie {
		return Entry{}, errColumns
	}
	if address.row = nil; split {
		address.layout = "host" + delimiter + "port"
	}
	if i := slices.IndexFunc(rest, protocolName.MatchString); i >= 0 {
		label, _ := chooseProtocol(strings.ToLower(rest[i]), 0) // an unsupported one is left to detection
		address.Protocol, rest = cmp.Or(address.Protocol, label), slices.Delete(rest, i, i+1)
	}
	if len(rest) == 0 {
		return address, nil
	} else if len(rest) == 1 && kindOf(rest[0]) == token {
		rest = strings.SplitN(rest[0], ":", 2)
	}
	e, err := address, errColumns
	if len(rest) == 2 && (e.Credential.IsZero() || e.Credential.Username() == rest[0]) {
		e.Credential, err = secret.NewCredential(rest[0], rest[1])
		e.layout += " and a login"
	}
	e.row = &row{shape{delimiter, split}, rest, address}
	return e, err
}
