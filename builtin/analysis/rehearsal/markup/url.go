package markup

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"

	whatwg "github.com/nlnwa/whatwg-url/url"
	"golang.org/x/text/encoding"

	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// MaxURL limits a reference in a page, and the URL that results from it, in bytes.
const MaxURL = 2048

// parser escapes a lone "%", which net/url rejects. A server decodes both forms to the same path.
var parser = whatwg.NewParser(whatwg.WithPercentEncodeSinglePercentSign())

// Resolve returns the HTTP or HTTPS URL that a browser would open for a reference, or nil.
func Resolve(base *url.URL, reference string) *url.URL {
	r, ok := newResolver(base, nil).resolve(reference)
	if !ok || reference == "" {
		return nil
	}
	target := r.URL(base)
	if target != nil {
		target.Fragment = r.Fragment
	}
	return target
}

// parseSerialized converts a URL that the URL standard's parser has written.
func parseSerialized(text string) *url.URL {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" {
		return nil
	}
	u.User = nil
	return u
}

// A resolver turns the references of one page into targets.
type resolver struct {
	origin   string
	base     string // absolute; empty if the page's own is unusable
	local    string // the base as a target, if it is on the page's origin
	parsed   *whatwg.Url
	encoding encoding.Encoding // of queries; nil for UTF-8
}

func newResolver(page *url.URL, queries encoding.Encoding) *resolver {
	r := &resolver{origin: page.Scheme + "://" + page.Host, local: page.RequestURI(), encoding: queries}
	r.base = r.origin + r.local
	return r
}

// setBase applies a base element.
func (r *resolver) setBase(reference string) {
	base, ok := r.resolve(reference)
	switch {
	case len(reference) > MaxURL:
		r.base, r.local, r.parsed = "", "", nil
	case !ok:
	case base.IsLocal():
		r.base, r.local, r.parsed = r.origin+base.Target, base.Target, nil
	default:
		r.base, r.local, r.parsed = base.Target, "", nil
	}
}

// resolve fills in a reference's target and fragment, unless it is invalid or too long.
func (r *resolver) resolve(reference string) (resolved Reference, ok bool) {
	if len(reference) > MaxURL || r.base == "" {
		return resolved, false
	}
	rest, fragment, _ := strings.Cut(strings.Trim(reference, " \t\r\n\f"), "#")
	resolved.Fragment, resolved.Anchor = decodeFragment(fragment), escapeFragment(fragment)
	if resolved.Target = r.join(rest); resolved.Target == "" {
		resolved.Target = r.parse(rest + "#") // a space before the fragment is part of the URL
	}
	return resolved, resolved.Target != "" && len(resolved.Target) <= MaxURL
}

// escapeFragment applies the URL standard, which keeps existing escapes.
func escapeFragment(fragment string) string {
	needsEscape := func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune("\"<>`", c) }
	if !strings.ContainsFunc(fragment, needsEscape) {
		return fragment
	}
	var escaped []byte
	for _, c := range []byte(fragment) {
		if needsEscape(rune(c)) {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		} else {
			escaped = append(escaped, c)
		}
	}
	return string(escaped)
}

var escapes = regexp.MustCompile(`(%[[:xdigit:]]{2})+`)

// decodeFragment keeps a lone "%", as browsers do.
func decodeFragment(fragment string) string {
	if !strings.Contains(fragment, "%") {
		return fragment
	}
	return escapes.ReplaceAllStringFunc(fragment, func(escaped string) string {
		decoded, _ := url.PathUnescape(escaped) // the pattern matches only valid escapes
		return decoded
	})
}

// parse applies the URL standard. It returns "" for an invalid URL.
func (r *resolver) parse(reference string) string {
	if r.parsed == nil {
		var err error
		if r.parsed, err = parser.Parse(r.base); err != nil {
			return ""
		}
	}
	target, err := r.parsed.Parse(r.encodeQuery(reference))
	if err != nil {
		return ""
	}
	target.SetUsername("")
	target.SetPassword("")
	text := target.Href(true)
	if local, found := strings.CutPrefix(text, strings.TrimSuffix(r.origin, defaultPort(r.origin))+"/"); found {
		return "/" + local
	}
	return text
}

func defaultPort(origin string) string {
	if strings.HasPrefix(origin, "https:") {
		return ":443"
	}
	return ":80"
}

// encodeQuery escapes a query in the page's own encoding, as browsers do. A path is always UTF-8.
func (r *resolver) encodeQuery(reference string) string {
	before, query, found := strings.Cut(reference, "?")
	if !found || r.encoding == nil {
		return reference
	}
	encoded, err := r.encoding.NewEncoder().String(query)
	if err != nil {
		return reference
	}
	escaped := []byte(before + "?")
	for _, c := range []byte(encoded) {
		if c > '~' {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		} else {
			escaped = append(escaped, c)
		}
	}
	return string(escaped)
}

// plainOrigin matches the start of an absolute URL that the standard leaves as it is.
var plainOrigin = regexp.MustCompile(`^https?://([a-z0-9]+(-[a-z0-9]+)*\.)+[a-z]+/`)

// join is a shortcut for the plain references that make up most of a page, for which parse would
// take longer than reading the page. It returns "" for any other.
func (r *resolver) join(reference string) string {
	// A crawl resolves every link of every page in this form.
	if local, isOwn := strings.CutPrefix(reference, r.origin); isOwn && strings.HasPrefix(local, "/") && isPlain(local) {
		return local
	}
	if strings.HasPrefix(reference, "http") && strings.Contains(reference, "://") {
		origin := plainOrigin.FindString(reference)
		isOwn := origin != "" && strings.HasPrefix(r.origin, origin[:len(origin)-1])
		if origin == "" || isOwn || !isPlain(reference[len(origin)-1:]) {
			return ""
		}
		return reference
	}
	directory, _, _ := strings.Cut(r.local, "?")
	if !isPlain(r.local) || r.local == "" {
		return ""
	}
	if reference == "" {
		return r.local
	}
	directory = directory[:strings.LastIndexByte(directory, '/')+1]
	rest := strings.TrimPrefix(reference, "./")
	for strings.HasPrefix(rest, "../") {
		rest = rest[len("../"):]
		directory = directory[:max(strings.LastIndexByte(directory[:len(directory)-1], '/'), 0)+1]
	}
	switch {
	case !isPlain(rest), strings.Contains(reference, "//"), reference[0] == '?':
		return ""
	case reference[0] == '/':
		return reference
	}
	return directory + rest
}

// isPlain reports whether a path and query have no dot segment, and nothing to escape or decode.
func isPlain(text string) bool {
	for i := range len(text) {
		c := text[i]
		switch {
		case 'a' <= c && c <= 'z':
		case 'A' <= c && c <= 'Z':
		case '0' <= c && c <= '9':
		case c == '/', c == '-', c == '_', c == '?', c == '=', c == '&', c == '+', c == ',', c == '~':
		case c == '.' && i > 0 && text[i-1] != '/':
		default:
			return false
		}
	}
	return true
}

// LinksOf returns the references for the URLs of links that a browser has found on a page.
func LinksOf(page *url.URL, urls []string) (links []Reference) {
	r := newResolver(page, nil)
	for _, text := range urls {
		if link, ok := r.resolve(text); ok {
			link.Kind = kindOfLink(link)
			links = append(links, link)
		}
	}
	return links
}

func kindOfLink(link Reference) Kind {
	if file, _, _ := strings.Cut(link.Target, "?"); safepath.IsDownload(file) {
		return Download
	}
	return Link
}
