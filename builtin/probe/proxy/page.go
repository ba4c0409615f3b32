package proxy

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	pagePrefix  = 8 << 10 // bytes of an error page that are compared
	pageTimeout = 2 * time.Second
)

// page is a response with an unexpected status.
type page struct {
	status int
	text   string // the header's names, the Server header and the start of the body
}

// keepPage records a response that may be a refusal. A 5xx is not kept: a working proxy returns
// the same one for a site that resets its connections as for an unknown host.
func (t *trace) keepPage(ctx context.Context, conn net.Conn, resp *http.Response) {
	if !t.wantsPage || resp.StatusCode >= http.StatusInternalServerError {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	defer follow(ctx, conn)()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, pagePrefix)) // a partial page is compared as it is
	names := strings.Join(slices.Sorted(maps.Keys(resp.Header)), " ")
	t.page = &page{resp.StatusCode, names + " " + resp.Header.Get("Server") + " " + string(body)}
}

// recorder keeps the first bytes that a connection receives.
type recorder struct {
	net.Conn
	first []byte
}

func (r *recorder) Read(p []byte) (int, error) {
	n, err := r.Conn.Read(p)
	r.first = append(r.first, p[:min(n, pagePrefix-len(r.first))]...)
	return n, err
}

// keepPlaintext records a page that was sent in place of a TLS handshake.
func (t *trace) keepPlaintext(ctx context.Context, r *recorder) {
	if !t.wantsPage || !bytes.HasPrefix(r.first, []byte("HTTP/")) {
		return
	}
	resp, err := http.ReadResponse(bufio.NewReader(io.MultiReader(bytes.NewReader(r.first), r.Conn)), nil) //nolint:bodyclose // the caller closes the connection
	if err == nil {
		t.keepPage(ctx, r, resp)
	}
}

// isOwnPage reports whether the proxy returns the same page for a host that does not exist, so
// that it cannot be the site's. The second request leaves out the path, which may be secret.
func (k *check) isOwnPage(ctx context.Context, req *pluginv1.CheckRequest, got *page) bool {
	u, to, err := parseURL(req.GetUrl())
	if err != nil || k.via.Protocol == socks4 { // which has no names
		return false
	}
	if end, ok := ctx.Deadline(); ok { // a slow DNS lookup must not use up the check's time
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	nowhere := url.URL{Scheme: u.Scheme, Host: unknownHost, Path: "/"}
	if u.Port() != "" {
		nowhere.Host = net.JoinHostPort(unknownHost, u.Port())
	}
	other := trace{wantsPage: true}
	k.get(ctx, &pluginv1.CheckRequest{Level: req.GetLevel(), Url: nowhere.String(), ExpectStatus: req.GetExpectStatus()}, &other)
	if other.page == nil || other.page.status != got.status {
		return false
	}
	echoed := words(strings.Join([]string{req.GetUrl(), u.Path, to.Host(), unknownHost}, " "))
	return slices.Equal(got.fixedWords(echoed), other.page.fixedWords(echoed))
}

// fixedWords returns a page's words without those that vary between requests: parts of the URL,
// and words with a digit, such as times and request IDs.
func (p *page) fixedWords(echoed []string) []string {
	return slices.DeleteFunc(words(p.text), func(word string) bool {
		return strings.ContainsFunc(word, unicode.IsDigit) || slices.Contains(echoed, word)
	})
}

func words(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
}
