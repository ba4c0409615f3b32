package rolloutcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol/preview"
)

const (
	// previewProbes is the number of connections that must all reach a proxy with previews. A load
	// balancer may also have other backends.
	previewProbes     = 10
	previewRetryDelay = 250 * time.Millisecond
)

// checkPreview confirms that the proxies behind a link accept a token. It sends the token only
// after they have identified themselves, because any other server would pass it to the application.
func checkPreview(ctx context.Context, link, token string, timeout time.Duration) error {
	client := &http.Client{
		Timeout:       timeout,
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	for range previewProbes {
		if _, _, err := askProxy(ctx, client, link, http.Header{"Accept": {"text/html"}}); err != nil {
			return err
		}
	}
	deadline := time.Now().Add(timeout)
	for {
		status, text, err := askProxy(ctx, client, link, http.Header{preview.Header: {token}})
		if err != nil || status == http.StatusNoContent {
			return err
		}
		mayBeBehind := status == http.StatusGone || status == http.StatusServiceUnavailable // its snapshot
		if !mayBeBehind || time.Now().After(deadline) {
			return errors.New(text)
		}
		if err := backoff.Sleep(ctx, previewRetryDelay); err != nil {
			return err
		}
	}
}

// askProxy returns a response's status and the start of its body. It fails unless a proxy with
// previews has responded.
func askProxy(ctx context.Context, client *http.Client, link string, header http.Header) (status int, text string, _ error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, link, nil)
	if err != nil {
		return 0, "", err
	}
	req.Header = header
	resp, err := client.Do(req)
	if err != nil {
		return 0, "", fmt.Errorf("%w; if this machine cannot reach the site, pass --skip-check", err)
	}
	defer resp.Body.Close()
	if resp.Header.Get(preview.Header) != preview.Supported {
		got := resp.Status
		if location := resp.Header.Get("Location"); location != "" {
			got += " to " + location
		}
		return 0, "", fmt.Errorf("the response (%.200s) is not from a proxy with previews; check --url, and that all requests pass dona proxy", got)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 200))
	return resp.StatusCode, strings.TrimSpace(string(body)), err
}
