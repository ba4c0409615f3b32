package comparecmd

import (
	"cmp"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These name both a variant and its only endpoint.
const (
	oldVersion = "old"
	newVersion = "new"
)

const connectTime = 10 * time.Second

// versions sends the rehearsal's requests to the two versions.
type versions struct {
	before, after *version
	first         *url.URL // the first page, under the name that the old version gets
	newSite       *url.URL // nil if the new version gets that name too
	transport     http.RoundTripper
}

func (o *options) parseVersions(oldURL, newURL string) (*versions, error) {
	before, oldErr := parseVersion(oldVersion, oldURL, o.oldHeaders)
	after, newErr := parseVersion(newVersion, newURL, o.newHeaders)
	if err := cmp.Or(oldErr, newErr); err != nil {
		return nil, err
	}
	v := &versions{before: before, after: after, first: before.url, transport: fetch.NewTransport((&net.Dialer{}).DialContext)}
	switch {
	case before.files != nil: // a directory takes the other version's name
		v.first = after.url
	case after.files != nil:
	case strings.TrimSuffix(before.url.RequestURI(), "/") != strings.TrimSuffix(after.url.RequestURI(), "/"):
		return nil, cliapp.Usagef("OLD_URL and NEW_URL must have the same path and query; for a preview under another path, compare two directories that were built alike")
	default:
		v.newSite = after.url
	}
	if err := v.setSite(o.site); err != nil {
		return nil, err
	}
	return v, v.mountDirectories()
}

func (v *versions) setSite(site string) error {
	if site == "" {
		return nil
	}
	public, err := safepath.ParseURL(site)
	if err != nil || public.Host == "" {
		return cliapp.Usagef("--site must be a URL such as http://localhost:3000, without spaces or credentials")
	}
	if v.first.RequestURI() != "/" {
		public.Path, public.RawPath, public.RawQuery = v.first.Path, v.first.RawPath, v.first.RawQuery
	}
	v.first, v.newSite = public, nil
	return nil
}

// mountDirectories serves each directory under the path of the first page.
func (v *versions) mountDirectories() error {
	mounted := slices.DeleteFunc([]*directory{v.before.files, v.after.files}, func(d *directory) bool { return d == nil })
	for _, d := range mounted {
		d.prefix = strings.TrimSuffix(v.first.Path, "/") + "/"
		d.isSinglePage = d.hasOnePage() && mounted[0].hasOnePage()
	}
	old := v.before.files
	switch {
	case old == nil:
	case len(old.pages) == 0:
		return cliapp.Usagef("%q has no HTML file; name the directory that your build writes, such as dist", old.path)
	case !slices.Contains(old.pages, ""):
		v.first = v.first.ResolveReference(&url.URL{Path: old.prefix + old.pages[0]})
	}
	return nil
}

// areLocal reports whether neither version can have visitors.
func (v *versions) areLocal() bool {
	return classify.IsLocal(v.before.url) && classify.IsLocal(v.after.url)
}

func (v *versions) areDirectories() bool { return v.before.files != nil && v.after.files != nil }

// pageKey is equal for the paths that lead to the same file in each directory, such as /a, /a/ and
// /a/index.html. It is empty unless both versions are directories, and one has such a file.
func (v *versions) pageKey(urlPath string) string {
	if !v.areDirectories() {
		return ""
	}
	before, after := v.before.files.find(urlPath), v.after.files.find(urlPath)
	if before == "" && after == "" {
		return ""
	}
	return before + "\x00" + after
}

func (v *versions) RoundTrip(req *http.Request) (*http.Response, error) {
	server := v.before
	if req.URL.Host == newVersion {
		server = v.after
	}
	if server.files != nil {
		return server.files.RoundTrip(req)
	}
	req = req.Clone(req.Context())
	req.URL.Scheme, req.URL.Host = server.url.Scheme, server.url.Host
	server.addHeader(req.Header)
	return v.transport.RoundTrip(req)
}

// resolve returns the URLs of valid paths. A URL keeps its own host name only with --site.
func (v *versions) resolve(paths []string) (urls []string) {
	for _, text := range paths {
		u, err := v.first.Parse(text)
		if err != nil {
			continue
		}
		if v.newSite != nil {
			u.Scheme, u.Host = v.first.Scheme, v.first.Host
		}
		urls = append(urls, u.String())
	}
	return urls
}

// pages ends with the first page, as the rehearsal expects.
func (v *versions) pages(paths []string) (pages []*donav1.Page) {
	for _, text := range append(v.resolve(paths), v.first.String()) {
		text, _, _ = strings.Cut(text, "#")
		pages = slices.DeleteFunc(pages, func(p *donav1.Page) bool { return p.Url == text })
		pages = append(pages, &donav1.Page{Url: text, Listed: true})
	}
	return pages
}
