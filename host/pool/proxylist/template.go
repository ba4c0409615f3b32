package proxylist

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const maxTemplate = 256

// A template names the fields of a line in order, as in user:pass:host:port.
type template struct {
	fields    []string
	delimiter string         // set if lines are CSV records
	url       bool           // the protocol field is a URL scheme
	pattern   *regexp.Regexp // otherwise: an optional scheme, then a group per field
}

var (
	templateField  = regexp.MustCompile(`label\.[\w.-]+|\w+`)
	templateSyntax = strings.NewReplacer("{", "", "}", "", `\t`, "\t")
	// Only the password and the expiry may contain the separators around them.
	fieldSyntax = map[string]string{fieldHost: hostSyntax, fieldPort: `\d+`, fieldProtocol: `\w+`, fieldPassword: `.*`, fieldExpires: `\d{4}[-/]\d.*?|\d{9,}|`}
	errTemplate = errors.New("does not match source.template (--template)")
)

// CheckTemplate validates Options.Template.
func CheckTemplate(text string) error {
	_, err := parseTemplate(text)
	return err
}

// parseTemplate quotes nothing in errors, in case the text is a real proxy line.
func parseTemplate(text string) (*template, error) {
	if len(text) > maxTemplate {
		return nil, fmt.Errorf("must be at most %d bytes", maxTemplate)
	}
	text = templateSyntax.Replace(strings.TrimSpace(text))
	t, separators := &template{}, templateField.Split(text, -1)
	pattern := `^(?:(\w+)://)?` + regexp.QuoteMeta(separators[0])
	for i, name := range templateField.FindAllString(text, -1) {
		field := cmp.Or(fieldOf[normalize(name)], name)
		if field != ignored && (CheckField(field) != nil || slices.Contains(t.fields, field)) {
			return nil, fmt.Errorf("has an unknown or repeated field at position %d (allowed: _, %s)", i+1, fieldNames)
		}
		t.fields, t.url = append(t.fields, field), t.url || field == fieldProtocol && separators[i+1] == "://"
		pattern += "(" + cmp.Or(fieldSyntax[field], `.*?`) + ")" + regexp.QuoteMeta(separators[i+1])
	}
	if between := slices.Compact(separators); len(between) == 3 && between[0]+between[2] == "" {
		if d := cmp.Or(strings.Trim(between[1], " "), " "); slices.Contains(delimiters, d) {
			t.delimiter = d
		}
	}
	var err error
	t.pattern, err = regexp.Compile(pattern + "$")
	if err != nil || !slices.Contains(t.fields, fieldHost) || t.delimiter == "" && !slices.Contains(t.fields, fieldPort) {
		return nil, errors.New("must include host and port, as in user:pass:host:port")
	}
	return t, nil
}

func (r *Reader) parseWithTemplate(line string) (Entry, error) {
	if r.template.delimiter != "" {
		cells, err := splitRow(line, r.template.delimiter)
		if err != nil {
			return Entry{}, err
		}
		return r.applyTemplate("", cells)
	}
	m := r.template.pattern.FindStringSubmatch(line)
	if m == nil {
		return Entry{}, errTemplate
	}
	return r.applyTemplate(m[1], m[2:])
}

func (r *Reader) applyTemplate(scheme string, values []string) (Entry, error) {
	fields := r.template.fields
	if len(trimCells(values, len(fields))) != len(fields) {
		return Entry{}, errTemplate
	}
	rec := record{fieldProtocol: scheme}
	for i, field := range fields {
		rec[field] = values[i]
	}
	e, err := r.parseRecord(rec)
	e.Scheme = e.Scheme || scheme != "" || r.template.url
	e.layout = "as in the template"
	return e, err
}
