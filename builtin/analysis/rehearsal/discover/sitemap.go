package discover

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"io"
	"net/url"
	"regexp"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// The limits of one version's sitemaps.
const (
	MaxSitemaps    = 20
	MaxSitemapSize = 10 << 20 // decoded bytes of one file

	maxSitemapToken = 64 << 10
)

// A Sitemap lists pages, or further sitemaps. Both are paths with their queries, because a preview's
// sitemap usually names the public site.
type Sitemap struct {
	Pages, Sitemaps []string
	Truncated       bool

	host string // of the first absolute entry, without www
}

// ParseSitemap reads a sitemap, a sitemap index, an RSS or Atom feed, or a list with one URL in each
// line. Each may be compressed with gzip. It keeps the entries before a syntax error or a limit, and
// returns none for any other document.
func ParseSitemap(body []byte) Sitemap {
	input := &io.LimitedReader{R: bytes.NewReader(body), N: MaxSitemapSize}
	if unpacked, err := gzip.NewReader(bytes.NewReader(body)); err == nil {
		input.R = unpacked
	}
	text := bufio.NewReader(transform.NewReader(input, unicode.BOMOverride(transform.Nop)))
	start, _ := text.Peek(256) // a shorter document is returned whole
	var s Sitemap
	if bytes.HasPrefix(bytes.TrimSpace(start), []byte("http")) {
		s.readLines(text, input)
	} else {
		s.readXML(text, input)
	}
	s.Truncated = s.Truncated || input.N == 0
	return s
}

func (s *Sitemap) readLines(text io.Reader, input *io.LimitedReader) {
	for lines := bufio.NewScanner(text); !s.Truncated && lines.Scan(); {
		if line := strings.TrimSpace(lines.Text()); strings.HasPrefix(line, "http") && input.N > 0 {
			s.add(&s.Pages, line)
		}
	}
}

func (s *Sitemap) readXML(text io.Reader, input *io.LimitedReader) {
	// Unlike an XML parser, the tokenizer tolerates an unescaped "&", and limits its memory.
	tokens := html.NewTokenizer(text)
	tokens.AllowCDATA(true)
	tokens.SetMaxBuf(maxSitemapToken)
	var list *[]string
	location := "" // the name of the element that has a URL
	inLocation := false
	for !s.Truncated {
		switch tokens.Next() {
		case html.ErrorToken:
			return
		case html.StartTagToken, html.SelfClosingTagToken:
			tokens.NextIsNotRawText()
			tag := tokens.Token()
			inLocation = tag.Data == location
			if list == nil {
				list, location = s.formatOf(tag.Data)
			}
			if href := pageOfEntry(tag); inLocation && href != "" {
				s.add(list, href)
			}
		case html.EndTagToken:
			inLocation = false
		case html.TextToken:
			if inLocation && input.N > 0 {
				s.add(list, strings.TrimSpace(xmlText(string(tokens.Raw()))))
			}
		}
	}
}

// entity requires the semicolon. Without it, HTML would also find one in "?id=1&section=2".
var entity = regexp.MustCompile(`&#?\w+;`)

// xmlText decodes a text token. CDATA is literal.
func xmlText(raw string) string {
	if literal, isCDATA := strings.CutPrefix(raw, "<![CDATA["); isCDATA {
		return strings.TrimSuffix(literal, "]]>")
	}
	return entity.ReplaceAllStringFunc(raw, html.UnescapeString)
}

// formatOf returns the list and the name of the URLs below a root element, which may have a prefix.
func (s *Sitemap) formatOf(root string) (list *[]string, location string) {
	prefix := root[:strings.IndexByte(root, ':')+1]
	switch root[len(prefix):] {
	case "urlset":
		return &s.Pages, prefix + "loc"
	case "sitemapindex":
		return &s.Sitemaps, prefix + "loc"
	case "rss", "feed":
		return &s.Pages, prefix + "link"
	}
	return nil, ""
}

// pageOfEntry returns the target of an Atom link, unless that has another relation.
func pageOfEntry(link html.Token) (href string) {
	for _, a := range link.Attr {
		switch {
		case a.Key == "href":
			href = a.Val
		case a.Key == "rel" && a.Val != "alternate":
			return ""
		}
	}
	return href
}

// unknownSite stands for the sitemap's own site in a relative entry.
var unknownSite = &url.URL{Scheme: "https", Host: "sitemap.invalid", Path: "/"}

// add ignores the entries of a second host, whose paths belong to another site.
func (s *Sitemap) add(list *[]string, location string) {
	u := markup.Resolve(unknownSite, location)
	if u == nil || len(location) > safepath.MaxURLLen {
		return
	}
	host := strings.TrimPrefix(strings.ToLower(u.Host), "www.")
	switch {
	case u.Host == unknownSite.Host: // the caller resolves it
		entry, _, _ := strings.Cut(location, "#")
		*list = append(*list, entry)
	case s.host == "", host == s.host:
		s.host = host
		*list = append(*list, u.RequestURI())
	}
	s.Truncated = len(*list) >= MaxKnown
}
