package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/text/units"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

const (
	maxRedirects = 3
	maxRetries   = 3 // of a rate-limited page
)

// NewClient returns a client for http sources. It follows few redirects, and
// none to another host or from https to http; it uses no proxy of the environment;
// and it connects to no metadata or link-local address, whatever a name resolves
// to.
func NewClient() *http.Client {
	dialer := net.Dialer{Timeout: 5 * time.Second, Control: func(_, address string, _ syscall.RawConn) error {
		to, err := netip.ParseAddrPort(address)
		if err != nil {
			return err
		}
		switch class := target.ClassOf(to.Addr()); class {
		case target.Metadata, target.LinkLocal, target.Multicast, target.Reserved:
			return fmt.Errorf("the server has a %s address, which is not allowed", class)
		}
		return nil
	}}
	return &http.Client{
		Transport: &http.Transport{
			DialContext: dialer.DialContext, TLSHandshakeTimeout: 5 * time.Second, ResponseHeaderTimeout: 15 * time.Second,
			MaxResponseHeaderBytes: 64 << 10, MaxIdleConnsPerHost: 1, IdleConnTimeout: time.Minute, ForceAttemptHTTP2: true,
		},
		CheckRedirect: func(to *http.Request, via []*http.Request) error {
			from := via[len(via)-1].URL
			switch {
			case len(via) > maxRedirects:
				return fmt.Errorf("redirects more than %d times", maxRedirects)
			case to.URL.Hostname() != from.Hostname():
				return errors.New("redirects to another host")
			case from.Scheme == "https" && to.URL.Scheme != "https":
				return errors.New("redirects from https to http")
			}
			return nil
		},
	}
}

// headers resolves the secrets for every read, so that they can be rotated.
func (r *reader) headers() (http.Header, error) {
	header := http.Header{"Accept": {"text/plain, application/json;q=0.9, */*;q=0.1"}}
	for _, name := range slices.Sorted(maps.Keys(r.source.Headers)) {
		if r.secrets == nil {
			return nil, errors.New("source.headers requires a secret resolver")
		}
		value, err := r.secrets.Header(r.source.Headers[name])
		if err != nil {
			return nil, fmt.Errorf("source.headers.%s: %w", name, err)
		}
		header.Set(name, value)
	}
	return header, nil
}

type response struct {
	url    *url.URL // after redirects
	status int
	header http.Header
	body   []byte // only with status 200
}

// fetchPage waits out a rate limit if retry is set. Starting again at the first page
// would reach the same limit in every read.
func (r *reader) fetchPage(ctx context.Context, at *url.URL, header http.Header, limit int, retry bool) (*response, error) {
	for attempt := 0; ; attempt++ {
		reply, err := r.fetch(ctx, at, header, limit)
		if err != nil || reply.status != http.StatusTooManyRequests || !retry || attempt == maxRetries {
			return reply, err
		}
		wait, err := units.Duration(reply.header.Get("Retry-After") + "s")
		if err != nil {
			wait = 10 * time.Second << attempt
		}
		if backoff.Sleep(ctx, wait) != nil {
			return reply, nil //nolint:nilerr // the caller reports the last response
		}
	}
}

// fetch requests one page of at most limit bytes.
func (r *reader) fetch(ctx context.Context, at *url.URL, header http.Header, limit int) (*response, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.timeout, timeout))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		return nil, errors.New("invalid list URL")
	}
	request.Header = header.Clone()
	answer, err := r.client.Do(request)
	if err != nil {
		return nil, fmt.Errorf("cannot fetch the list: %w", reasonOf(err))
	}
	defer func() { _ = answer.Body.Close() }()
	reply := &response{url: cmp.Or(answer.Request, request).URL, status: answer.StatusCode, header: answer.Header}
	switch {
	case reply.status == http.StatusNotModified && r.version.etag != "" && header.Get("If-None-Match") == r.version.etag:
		return nil, errNotModified
	case reply.status != http.StatusOK:
		return reply, nil
	}
	reply.body, err = io.ReadAll(io.LimitReader(answer.Body, int64(limit)+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("the list response is truncated: %w", reasonOf(err))
	case len(reply.body) > limit:
		return nil, fmt.Errorf("the list exceeds %d bytes", MaxBytes)
	}
	return reply, nil
}

// reasonOf leaves out the URL, which may hold a token.
func reasonOf(err error) error {
	var u *url.Error
	for errors.As(err, &u) {
		err = u.Err
	}
	return err
}
