// Package fetch is the HTTP client of the built-in analysis plugins. It follows redirects only
// on the same host, reads at most 1 MiB and honors the context's deadline. Responses are
// untrusted: [Line] sanitizes their text for display.
package fetch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/text/line"
)

const (
	// Timeout is how long an analysis waits for an answer when its query says
	// nothing.
	Timeout = 3 * time.Second
	// MaxBody bounds an answer, in bytes after decompression.
	MaxBody = 1 << 20

	maxRedirects = 3
	maxEvidence  = 64 << 10 // bytes of an answer that are handed on
	maxLine      = 512      // bytes of a text for people
)

// client is shared so that connections are. It follows redirects only on the
// host that was named: a server must not make us ask another one, nor carry on
// in the clear, nor turn a question into one without a body.
var client = &http.Client{
	Transport: &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		DialContext:            (&net.Dialer{Timeout: Timeout}).DialContext,
		MaxIdleConnsPerHost:    4,
		IdleConnTimeout:        30 * time.Second,
		TLSHandshakeTimeout:    Timeout,
		MaxResponseHeaderBytes: 64 << 10,
		ForceAttemptHTTP2:      true,
	},
	CheckRedirect: Follow,
}

// Follow says whether a redirect may be followed, as http.Client asks it.
func Follow(req *http.Request, via []*http.Request) error {
	first := via[0]
	switch {
	case len(via) > maxRedirects:
		return errors.New("too many redirects")
	case !strings.EqualFold(req.URL.Host, first.URL.Host):
		return errors.New("redirect to another host is not allowed")
	case first.URL.Scheme == "https" && req.URL.Scheme != "https":
		return errors.New("redirect from https to http is not allowed")
	case req.Method != first.Method:
		return fmt.Errorf("redirect changes the method from %s to %s; use status 307 or 308", first.Method, req.Method)
	}
	return nil
}

// send sends a request and reads the response, whatever its status. It adds the credentials of
// the configured server that covers the URL, if any. The error of a failed exchange begins with
// "unreachable" or "bad body", and may come with a partial body.
func send(req *http.Request) (body []byte, status int, header http.Header, err error) {
	s, err := serverFor(req)
	if err != nil {
		return nil, 0, nil, &Failure{Text: err.Error(), Permanent: true}
	}
	if s == nil {
		s = &server{client: client}
	}
	for name := range s.Headers { // the server's media types replace the provider's
		if strings.EqualFold(name, "Content-Type") || strings.EqualFold(name, "Accept") {
			req.Header.Del(name)
		}
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, 0, nil, transportFailure(err)
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, MaxBody+1))
	switch {
	case err != nil:
		err = &Failure{Text: "bad body: truncated response: " + cause(err)}
	case len(body) > MaxBody:
		err = &Failure{Text: fmt.Sprintf("bad body: more than %d bytes", MaxBody)}
	}
	return s.redact(body, resp.Request), resp.StatusCode, resp.Header, err
}

// cause is the innermost reason of a failed request, without its URL, which may
// be long and is not for everybody's eyes.
func cause(err error) string {
	var timeout interface{ Timeout() bool }
	if errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout() {
		return "request timed out"
	}
	var u *url.Error
	if errors.As(err, &u) {
		err = u.Err
	}
	return err.Error()
}

// CloseIdleConnections ends the connections that wait for the next question.
func CloseIdleConnections() { client.CloseIdleConnections() }

// Evidence is an answer, or its beginning when it is longer than evidence may
// be.
func Evidence(body []byte) []byte { return body[:min(len(body), maxEvidence)] }

// Line makes one bounded, printable line of a text that a server may have
// written.
func Line(s string) string { return line.Of(s, maxLine) }
