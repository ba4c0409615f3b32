package dona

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
		tag  = "4b5e57f69db0d4a5f252eab4386a" // as release 0.4.0 computes them
		pin  = "r4b5e57f6-1gm40sl-1gc2yg-8a3ea9ee3a27514830f9"
	)
	s := &Service{name: "web", tagPrefix: tagPrefix("web")}
	s.setCookieKey([]byte("key"))
	s.ingress.Store(&ingressSettings{})
	var v visit
	for _, cookie := range []string{unit, unit + "." + tag + ".other"} { // the second reuses the HMAC
		req := httptest.NewRequest(http.MethodGet, "/", nil)
		req.Header.Set("Cookie", "a=b; "+stickyCookie+"=junk; "+stickyCookie+"="+cookie)
		v.begin(s, req)
		v.affinity = true
		v.pin(Endpoint{ID: "web-1", Variant: "v1"})
		if got := v.tag("v1"); got != tag || !slices.Equal(v.pins, []string{pin}) {
			t.Errorf("got the tag %s and the pins %q", got, v.pins)
		}
		if v.issued || v.tag("v2") == tag {
			t.Errorf("%s: the unit was replaced, or two variants share a tag", cookie)
		}
	}
}

func TestStickyValueAgreesWithNetHTTP(t *testing.T) {
	const unit = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	pieces := []string{stickyCookie, stickyCookie + "=", stickyCookie + "=" + unit, unit, ".", "=", ";", "; ", " ", "\t", `"`, `\`, "a", "b.c", ",", "é", "\x7f"}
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
		for _, cookie := range slices.Backward(req.CookiesNamed(stickyCookie)) {
			if first, _, _ := strings.Cut(cookie.Value, "."); len(first) == unitLength {
				want = cookie.Value
				found++
			}
		}
		if got := stickyValue(req.Header); got != want {
			t.Fatalf("%q: got %q, want %q", req.Header["Cookie"], got, want)
		}
	}
	if found < 100 {
		t.Errorf("only %d headers had the cookie", found)
	}
}
