package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/text/jsonpath"
)

const maxPages = 1000

var (
	errNotModified = errors.New("not modified")
	errMorePages   = errors.New("the list has more pages; set source.pagination to read them, or its type to none to use only the first")

	nextLink = regexp.MustCompile(`(?i)<([^>]*)>[^<]*;\s*rel\s*=\s*(?:next\b|"(?:[^"]* )?next[ "])`)
	linkLike = regexp.MustCompile(`^(https?://|/)|\?`)
)

// download adds all pages of an http source to list. If any page fails, the read fails,
// because a partial list would remove the other proxies. Only a single page has a version.
func (r *reader) download(ctx context.Context, list *proxylist.Reader) (v version, err error) {
	header, err := r.headers()
	if err != nil {
		return v, err
	}
	at, err := url.Parse(r.source.URL)
	if err != nil {
		return v, errors.New("invalid list URL")
	}
	if r.version.etag != "" {
		header.Set("If-None-Match", r.version.etag)
	}
	v = r.version // if the server answers that it is current
	p := pager{Pagination: r.source.Pagination, list: list}
	for n, budget := 1, MaxBytes; n <= maxPages; n++ {
		reply, err := r.fetchPage(ctx, at, header, budget, n > 1)
		if err == nil && n == 1 && reply.status == http.StatusOK {
			v = version{reply.header.Get("ETag"), digestOf(reply.body, reply.header.Values("Link")...)}
			if v.digest == r.version.digest {
				err = errNotModified
			}
		}
		if err == nil {
			at, err = p.add(at, reply)
		}
		switch {
		case err != nil && n > 1:
			return v, fmt.Errorf("page %d: %w", n, err)
		case err != nil:
			return v, err
		case at == nil && n > 1:
			return version{}, nil
		case at == nil:
			return v, nil
		}
		budget -= len(reply.body)
		header.Del("If-None-Match")
	}
	return v, fmt.Errorf("the list has more than %d pages; request larger pages in source.url", maxPages)
}

// A pager follows the pages of one read.
type pager struct {
	poolconfig.Pagination
	list         *proxylist.Reader
	pages, items int
	total        int    // number of items, if the API reports it
	outcome      string // of the first page
}

// add reads the response to a request for at, and returns the next URL or nil.
func (p *pager) add(at *url.URL, reply *response) (*url.URL, error) {
	counting := p.Type == poolconfig.PageByNumber || p.Type == poolconfig.PageByOffset
	switch {
	case counting && p.pages > 0 && (reply.status == http.StatusNotFound || reply.status == http.StatusNoContent):
		return nil, p.complete()
	case reply.status == http.StatusUnauthorized || reply.status == http.StatusForbidden:
		return nil, fmt.Errorf("the list server returned status %d; check the credentials in source.headers", reply.status)
	case reply.status != http.StatusOK:
		return nil, fmt.Errorf("the list server returned status %d", reply.status)
	}
	accepted := len(p.list.Entries)
	page, err := p.list.Add(reply.body)
	if err != nil {
		return nil, fmt.Errorf("the list %w", err)
	}
	if p.pages++; p.pages == 1 {
		p.outcome = outcome(page.JSON)
	} else if page.Items == 0 && outcome(page.JSON) != p.outcome || page.JSON == nil && page.Items > 0 && len(p.list.Entries) == accepted {
		return nil, errors.New("the list server returned an error instead of proxies")
	}
	p.items += page.Items
	if total, err := strconv.Atoi(metadata(page.JSON, "total", "total_count", "totalCount", "count")); err == nil {
		p.total = total
	}
	switch {
	case p.Type == poolconfig.PageNone:
		return nil, nil
	case counting && page.Items == 0:
		return nil, p.complete()
	case counting:
		return p.increment(at, page.Items), nil
	}
	next, err := p.follow(at, reply, page.JSON)
	if next != nil && page.Repeated && next.String() == at.String() {
		return nil, errors.New("the list server repeats a page; check source.pagination")
	}
	return next, err
}

func (p *pager) complete() error {
	if p.items < p.total {
		return fmt.Errorf("the list ends after %d of %d items; check source.pagination", p.items, p.total)
	}
	return nil
}

func (p *pager) increment(at *url.URL, items int) *url.URL {
	n, err := strconv.Atoi(at.Query().Get(cmp.Or(p.Param, p.Type)))
	switch {
	case p.Type == poolconfig.PageByOffset:
		n += items
	case err != nil:
		n = 2
	default:
		n++
	}
	return p.withParam(at, strconv.Itoa(n))
}

// withParam leaves the rest of the query as it was written.
func (p *pager) withParam(at *url.URL, value string) *url.URL {
	next, name := *at, cmp.Or(p.Param, p.Type)
	pairs := slices.DeleteFunc(strings.Split(at.RawQuery, "&"), func(pair string) bool {
		return pair == "" || strings.HasPrefix(pair, name+"=") || strings.HasPrefix(pair, url.QueryEscape(name)+"=")
	})
	next.RawQuery = strings.Join(append(pairs, url.QueryEscape(name)+"="+url.QueryEscape(value)), "&")
	return &next
}

// follow uses the link or cursor in a response.
func (p *pager) follow(at *url.URL, reply *response, doc any) (*url.URL, error) {
	more := metadata(doc, "has_more", "hasMore", "has_next", "hasNext")
	detected := metadata(doc, "next", "next.href", "next_url", "nextUrl", "next_page_url", "next_page", "nextPage", "next_cursor", "nextCursor", "next_page_token", "nextPageToken")
	if detected == "false" || detected == "0" {
		detected = ""
	}
	var link string
	if p.Next != "" {
		link = scalarAt(doc, p.Next)
	} else if m := nextLink.FindStringSubmatch(strings.Join(reply.header.Values("Link"), ",")); m != nil {
		link = m[1]
	} else if linkLike.MatchString(detected) {
		link = detected
	}
	switch {
	case more == "false":
		return nil, nil
	case link == "" && p.pages == 1 && (more == "true" || detected != "" || p.items < p.total):
		return nil, errMorePages
	case link == "" || link == "false" || link == "0":
		return nil, nil
	case p.Type == poolconfig.PageByCursor:
		return p.withParam(at, link), nil
	}
	next, err := reply.url.Parse(link)
	if err != nil || next.Scheme != reply.url.Scheme || !strings.EqualFold(next.Host, reply.url.Host) {
		return nil, errors.New("the link to the next page is invalid or has another scheme, host or port; set source.pagination.type")
	}
	return next, nil
}

// outcome summarizes the fields in which APIs report an error despite status 200.
func outcome(doc any) string {
	return strings.Join([]string{scalarAt(doc, "code"), scalarAt(doc, "status"), scalarAt(doc, "success"), scalarAt(doc, "error")}, "\n")
}

// metadata returns the first of the keys that has a value in one of the usual places.
func metadata(doc any, keys ...string) string {
	for _, key := range keys {
		for _, parent := range []string{"", "links.", "_links.", "meta.", "pagination.", "meta.pagination.", "paging.", "data."} {
			if value := scalarAt(doc, parent+key); value != "" {
				return value
			}
		}
	}
	return ""
}

func scalarAt(doc any, path string) string {
	keys, _ := jsonpath.Parse(path) // validated with the configuration
	switch v, _ := jsonpath.Get(doc, keys); v.(type) {
	case nil, map[string]any, []any:
		return ""
	default:
		return fmt.Sprint(v)
	}
}
