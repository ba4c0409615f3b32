//go:build unix

package testrun

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/websocket"
)

// shop names its public URL in its cookie, its redirect and its body.
func shop(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/login":
		w.Header().Add("Set-Cookie", "sid=1; Domain=shop.test; Secure; HttpOnly")
		w.Header().Add("Set-Cookie", "__Host-csrf=2; Secure; Path=/")
		http.Redirect(w, r, "https://shop.test/account", http.StatusFound)
	case "/sso":
		http.Redirect(w, r, "https://id.test/?back=https://shop.test/", http.StatusFound)
	default:
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Encoding", "gzip")
		body := gzip.NewWriter(w)
		defer body.Close()
		fmt.Fprintln(body, r.Host, r.Header.Get("X-Forwarded-Proto"), r.Header.Get("Origin") == "https://shop.test", r.Header.Get("Cookie"))
		fmt.Fprint(body, `https:\/\/shop.test\/a wss://www.shop.test:443/b http://other.test:81/ https://shop.test.au/ https://shop.test:8443/`)
	}
}

func startShop(t *testing.T, site *url.URL) *proxy {
	target := serve(t, "v2", shop)
	target.Site = site
	p, err := startProxy(t.Context(), target, Target{Origin: &url.URL{Host: "other.test:81"}}, newSecrets(nil, "", nil), nil)
	must(t, err)
	t.Cleanup(p.stop)
	return p
}

func TestProxyKeepsAClientOnOneVersion(t *testing.T) {
	p := startShop(t, &url.URL{Scheme: "https", Host: "shop.test"})
	jar, _ := cookiejar.New(nil)
	client := &http.Client{Jar: jar, CheckRedirect: func(next *http.Request, _ []*http.Request) error {
		if next.URL.Host != p.url.Host {
			return http.ErrUseLastResponse
		}
		return nil
	}}
	req, _ := http.NewRequest(http.MethodGet, p.url.String()+"/login", nil)
	req.Header.Set("Origin", p.url.String())
	resp, err := client.Do(req)
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	want := "shop.test https true sid=1; __Host-csrf=2\n" + `http:\/\/P\/a ws://P/b http://P/ https://shop.test.au/ https://shop.test:8443/`
	if got := strings.ReplaceAll(string(body), p.url.Host, "P"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	resp, err = client.Get(p.url.String() + "/sso")
	must(t, err)
	defer resp.Body.Close()
	if got := resp.Header.Get("Location"); got != "https://id.test/?back=https://shop.test/" {
		t.Errorf("the redirect to another site became %q", got)
	}
	if got := p.close(); got.delivered != 3 || !slices.Equal(got.elsewhere, []string{"id.test"}) {
		t.Errorf("got %+v", got)
	}
}

func TestProxyStopsRedirectsIfTheSiteIsUnknown(t *testing.T) {
	p := startShop(t, nil)
	req, _ := http.NewRequest(http.MethodGet, p.url.String()+"/login", nil)
	resp, err := new(http.Transport).RoundTrip(req)
	must(t, err)
	defer resp.Body.Close()
	if failure := p.close().failure; resp.StatusCode != http.StatusBadGateway || !strings.Contains(fmt.Sprint(failure), "redirects to shop.test") {
		t.Errorf("got status %d and %v", resp.StatusCode, failure)
	}
}

func TestWebSocketEndsWithItsRun(t *testing.T) {
	echo := websocket.Handler(func(conn *websocket.Conn) { _, _ = io.Copy(conn, conn) })
	p, err := startProxy(t.Context(), serve(t, "v2", echo.ServeHTTP), Target{}, newSecrets(nil, "", nil), nil)
	must(t, err)
	defer p.stop()
	conn, err := websocket.Dial("ws://"+p.url.Host, "", p.url.String())
	must(t, err)
	defer conn.Close()
	var got string
	must(t, websocket.Message.Send(conn, "hello"))
	must(t, websocket.Message.Receive(conn, &got))
	p.close()
	if err := websocket.Message.Receive(conn, new(string)); got != "hello" || err == nil {
		t.Errorf("got %q, and then %v", got, err)
	}
}
