package sticky

import (
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

// Browsers keep their cookies across an upgrade, and proxies of several releases share them.
func TestStickyFieldsKeepTheirFormat(t *testing.T) {
	const (
		unit = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
		tag  = "4b5e57f69db0d4a5f252eab4386a" // as browsers have stored them
		pin  = "r4b5e57f6-1gm40sl-1gc2yg-8a3ea9ee3a27514830f9"
	)
	s := NewSigner("web")
	s.SetKey([]byte("key"))
	var c Cookie
	for _, cookie := range []string{unit, unit + "." + tag + ".other"} { // the second reuses the HMAC
		req := httptest.NewRequest(http.MethodGet, "/", nil)
		req.Header.Set("Cookie", "a=b; "+cookieName+"=junk; "+cookieName+"="+cookie)
		c.Parse(s, req.Header)
		c.SetPin("v1", "web-1")
		if got := c.Tag("v1"); got != tag || !slices.Equal(c.pins, []string{pin}) {
			t.Errorf("got the tag %s and the pins %q", got, c.pins)
		}
		if c.Issued || c.Tag("v2") == tag {
			t.Errorf("%s: the unit was replaced, or two variants share a tag", cookie)
		}
	}
}

func TestStickyValueAgreesWithNetHTTP(t *testing.T) {
	const unit = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	pieces := []string{cookieName, cookieName + "=", cookieName + "=" + unit, unit, ".", "=", ";", "; ", " ", "\t", `"`, `\`, "a", "b.c", ",", "é", "\x7f"}
	rng := rand.New(rand.NewPCG(1, 2))
	found := 0
	for range 20_000 {
		req := &http.Request{Header: http.Header{}}
		for range 1 + rng.IntN(2) {
			line := ""
			for range rng.IntN(8) {
				line += pieces[rng.IntN(len(pieces))]
			}
			req.Header.Add("Cookie", line)
		}
		want := ""
		for _, cookie := range slices.Backward(req.CookiesNamed(cookieName)) {
			if first, _, _ := strings.Cut(cookie.Value, "."); len(first) == unitLength {
				want = cookie.Value
				found++
			}
		}
		if got := cookieValue(req.Header); got != want {
			t.Fatalf("%q: got %q, want %q", req.Header["Cookie"], got, want)
		}
	}
	if found < 100 {
		t.Errorf("only %d headers had the cookie", found)
	}
}
