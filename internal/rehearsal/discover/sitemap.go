package discover

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/url"
	"strings"

	"golang.org/x/net/html"

	"github.com/dodona-project/dodona/internal/safepath"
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

	host string // of the first entry
}

// ParseSitemap reads an XML sitemap or sitemap index, which may be compressed with gzip. It keeps
// the entries before a syntax error or a limit, and returns none for any other document.
func ParseSitemap(body []byte) Sitemap {
	input := &io.LimitedReader{R: bytes.NewReader(body), N: MaxSitemapSize}
	if unpacked, err := gzip.NewReader(bytes.NewReader(body)); err == nil {
		input.R = unpacked
	}
	// Unlike an XML parser, the tokenizer tolerates an unescaped "&", and limits its memory.
	tokens := html.NewTokenizer(input)
	tokens.AllowCDATA(true)
	tokens.SetMaxBuf(maxSitemapToken)
	var s Sitemap
	var list *[]string
	inLocation := false
	for !s.Truncated {
		switch tokens.Next() {
		case html.ErrorToken:
			s.Truncated = input.N == 0
			return s
		case html.StartTagToken:
			name, _ := tokens.TagName()
			inLocation = string(name) == "loc" && list != nil
			switch string(name) {
			case "urlset":
				list = &s.Pages
			case "sitemapindex":
				list = &s.Sitemaps
			}
		case html.EndTagToken:
			inLocation = false
		case html.TextToken:
			if inLocation && input.N > 0 {
				s.add(list, strings.TrimSpace(string(tokens.Text())))
			}
		}
	}
	return s
}

// add ignores the entries of a second host, whose paths belong to another site.
func (s *Sitemap) add(list *[]string, location string) {
	u, err := url.Parse(location)
	if err != nil || location == "" || len(location) > safepath.MaxURLLen {
		return
	}
	if len(*list) == 0 {
		s.host = u.Host
	}
	if u.Host == s.host {
		*list = append(*list, u.RequestURI())
	}
	s.Truncated = len(*list) >= MaxKnown
}
