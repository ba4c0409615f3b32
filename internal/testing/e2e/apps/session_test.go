//go:build linux

package apps

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// An exchange is a request with a visitor's cookies, and the response that it must get after any
// redirects. It costs much less than a page in Chromium.
type exchange struct {
	path   string
	form   url.Values // makes it a POST
	accept string     // a page by default
	status int        // 200 by default
	text   string     // a part of the body

	referrer string // the path of the page that makes the request, if any
}

func (e exchange) request(v *visitor) (*http.Request, error) {
	method := http.MethodGet
	header := http.Header{"Accept": {cmp.Or(e.accept, "text/html,*/*;q=0.8")}, "User-Agent": {"Mozilla/5.0"}}
	if e.form != nil {
		method = http.MethodPost
		header.Set("Content-Type", "application/x-www-form-urlencoded")
		header.Set("Origin", v.url(""))
	}
	if e.referrer != "" {
		header.Set("Referer", v.url(e.referrer))
	}
	request, err := http.NewRequestWithContext(v.site.t.Context(), method, v.url(e.path), strings.NewReader(e.form.Encode()))
	if err != nil {
		return nil, err
	}
	request.Header = header
	return request, nil
}

// send returns the response's body.
func (e exchange) send(v *visitor) (string, error) {
	request, err := e.request(v)
	if err != nil {
		return "", err
	}
	response, err := v.session.Do(request)
	if err != nil {
		return "", err
	}
	v.version = cmp.Or(response.Header.Get("X-Version"), v.version)
	body, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return "", err
	}
	if response.StatusCode != cmp.Or(e.status, http.StatusOK) {
		return "", fmt.Errorf("%s: %s %s returned %d", v.account(), request.Method, e.path, response.StatusCode)
	}
	if !strings.Contains(string(body), e.text) {
		return "", fmt.Errorf("%s: %s %s lacks %q", v.account(), request.Method, e.path, e.text)
	}
	return string(body), nil
}

func (e exchange) check(v *visitor) error {
	_, err := e.send(v)
	return err
}

// read gets a page, which must contain some text.
func read(path, text string) client { return exchange{path: path, text: text}.check }

// load gets a file of a page, which must contain some text.
func load(path, mediaType, text string) client {
	return exchange{path: path, accept: mediaType + ",*/*;q=0.1", text: text}.check
}

// scrape gets a page without cookies, and accepts any status.
func scrape(path string) client {
	return func(v *visitor) error {
		scraper := v.session
		scraper.Jar = nil
		response, err := scraper.Get(v.url(path))
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, response.Body)
		return errors.Join(err, response.Body.Close())
	}
}
