package fetch

import (
	"bytes"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
)

const (
	// A refresh within instantRefresh is a redirect. Up to slowRefresh it is one too, unless it leads
	// to the first page, as an error page's does. A later one is a timeout.
	instantRefresh = time.Second
	slowRefresh    = 10 * time.Second
	// maxLoginText is the most text of a login page, in bytes. A longer page has a login box.
	maxLoginText = 1500
)

// readDocument parses an HTML body, unless an earlier response already has its document.
func (v *Variant) readDocument(p *Target, r *Response, earlier *Response) {
	if !r.Succeeded() || r.MediaType != MediaHTML {
		return
	}
	if earlier != nil && earlier.document != nil && r.ReadsLike(earlier) {
		r.document = earlier.document
	} else {
		r.document = markup.Read(markup.Input{URL: r.URL, Header: r.header, Body: r.Body, Quote: v.keepsLines(p)})
	}
	isLoginPage := r.document.HasLoginForm && r.document.Text.Length <= maxLoginText
	r.endsAtLoginForm = isLoginPage && leavesPage(r.Requested, r.URL)
}

func (v *Variant) keepsLines(p *Target) bool { return v.explorer.KeepLines && !p.LoggedIn }

// leavesPage is false for a redirect to the same page, or to one below it, such as its first tab.
func leavesPage(from, to *url.URL) bool {
	if from.Path == "/" {
		return to.Path != "/"
	}
	return !strings.HasPrefix(to.Path+"/", strings.TrimSuffix(from.Path, "/")+"/")
}

// ReadsLike reports whether two responses have the same document. On two origins, a link that names
// either would be local on only one.
func (r *Response) ReadsLike(other *Response) bool {
	if !r.HasSameContent(other) {
		return false
	}
	namesHost := func(u *url.URL) bool { return bytes.Contains(r.Body, []byte("//"+u.Host)) }
	return originOf(r.URL) == originOf(other.URL) || !namesHost(r.URL) && !namesHost(other.URL)
}

// HasSameContent reports whether two responses have succeeded with the same body at the same path.
func (r *Response) HasSameContent(other *Response) bool {
	differs := func(name string) bool { return !slices.Equal(r.header[name], other.header[name]) }
	hasSameHeaders := !slices.ContainsFunc([]string{"Content-Type", "Refresh", "X-Robots-Tag"}, differs)
	isAlike := hasSameHeaders && r.URL.RequestURI() == other.URL.RequestURI() && bytes.Equal(r.Body, other.Body)
	return r.Succeeded() && other.Succeeded() && isAlike
}

// refreshTarget returns where a page that has succeeded sends the browser, or nil.
func (r *Response) refreshTarget() *url.URL {
	if r.document == nil || r.document.Refresh.Target == "" {
		return nil
	}
	delay := r.document.Refresh.Delay
	to := markup.Reference{Target: r.document.Refresh.Target}.URL(r.URL)
	if to == nil || classify.SameHost(r.URL, to) && to.RequestURI() == r.URL.RequestURI() {
		return nil
	}
	leadsHome := to.Path == "/" && classify.SameHost(r.URL, to)
	if delay > slowRefresh || delay > instantRefresh && leadsHome {
		return nil
	}
	return to
}

// readJSON also finds the fields of JSON that has another media type, or one value in each line. Only
// a document that is declared as JSON has an outline, which it must keep.
func readJSON(r *Response) (*shape.Shape, shape.Outline) {
	body := bytes.TrimPrefix(r.Body, []byte("\ufeff"))
	switch {
	case strings.HasSuffix(r.MediaType, "ndjson"), strings.HasSuffix(r.MediaType, "jsonl"):
		lines := slices.DeleteFunc(bytes.Split(body, []byte("\n")), func(line []byte) bool { return len(bytes.TrimSpace(line)) == 0 })
		body = append([]byte("["), bytes.Join(lines, []byte(","))...)
		if !r.Truncated {
			body = append(body, ']')
		}
	case shape.IsJSON(r.MediaType):
		return shape.Parse(body, !r.Truncated)
	case r.MediaType != MediaHTML && r.MediaType != "text/plain":
		return nil, shape.Outline{}
	}
	start := bytes.TrimSpace(body)
	if !bytes.HasPrefix(start, []byte("{")) && !bytes.HasPrefix(start, []byte("[")) {
		return nil, shape.Outline{}
	}
	fields, _ := shape.Parse(body, !r.Truncated)
	return fields, shape.Outline{}
}

func withoutHost(body []byte, u *url.URL) []byte { return bytes.ReplaceAll(body, []byte(u.Host), nil) }

// isOlderThanResponse reports whether a body was last modified before the server sent it.
func isOlderThanResponse(header http.Header) bool {
	value := header.Get("Last-Modified")
	if value == "" {
		return false
	}
	modified, modifiedErr := http.ParseTime(value)
	sent, sentErr := http.ParseTime(header.Get("Date"))
	return modifiedErr == nil && sentErr == nil && modified.Before(sent)
}
