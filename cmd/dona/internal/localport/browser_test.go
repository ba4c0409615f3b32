package localport

import (
	"net/http"
	"strings"
	"testing"
)

func TestCheckBrowser(t *testing.T) {
	const browser = "User-Agent: Mozilla/5.0|Accept-Language: en|Connection: keep-alive|"
	const own, rebound = "127.0.0.1:8001", "page.test:8001"
	for _, tc := range []struct {
		name, host, header string
		rejected           bool
	}{
		{"a program", own, "", false},
		{"the address bar", own, browser + "Sec-Fetch-Site: none", false},
		{"a page from the port", own, browser + "Sec-Fetch-Site: same-origin|Origin: http://" + own, false},
		{"another site", own, browser + "Sec-Fetch-Site: cross-site", true},
		{"another local port", own, browser + "Sec-Fetch-Site: same-site|Origin: http://127.0.0.1:3000", true},
		{"another local port without a referrer", own, browser + "Sec-Fetch-Site: same-site", true},
		{"a WebSocket", own, browser + "Upgrade: websocket|Origin: http://page.test", true},
		{"a sandboxed frame's WebSocket", own, browser + "Upgrade: websocket|Origin: null", true},
		{"the unspecified address", "0.0.0.0:8001", browser, true},
		{"a mapped address", "[::ffff:7f00:1]:8001", browser, true},
		{"rebinding", rebound, browser, true},
		{"rebinding with a proxy's header", rebound, browser + "X-Forwarded-For: 10.0.0.1", true},
		{"rebinding with another agent", rebound, "User-Agent: curl|Accept-Language: *", true},

		{"a library's WebSocket", own, "Upgrade: websocket|Origin: http://localhost/", false},
		{"a program with its own name for the port", rebound, "User-Agent: curl", false},
		{"fetch of Node.js with such a name", rebound, "User-Agent: node|Accept-Language: *|Sec-Fetch-Mode: cors", false},
		{"a visitor's marked request", own, browser + "Sec-Fetch-Site: cross-site|X-Forwarded-For: 10.0.0.1", false},
		{"a visitor's WebSocket", own, browser + "Upgrade: websocket|Origin: https://shop.test|Forwarded: for=10.0.0.1", false},
		{"a visitor's unmarked request", own, browser + "Origin: http://shop.test", false},
		{"a visitor from a subdomain", own, browser + "Sec-Fetch-Site: same-site|Origin: https://www.shop.test", false},
		{"a visitor's host", "shop.test", browser + "Origin: http://other.test", false},
		{"a visitor's host with the same port, from nginx", "shop.test:8001", "User-Agent: Mozilla/5.0|Connection: close|X-Real-IP: 10.0.0.1", false},
		{"a visitor's host with the same port, behind dona proxy", "shop.test:8001", browser + "Via: 1.1 dona", false},
	} {
		r := &http.Request{Host: tc.host, Header: http.Header{}}
		for field := range strings.SplitSeq(tc.header, "|") {
			if name, value, found := strings.Cut(field, ": "); found {
				r.Header.Add(name, value)
			}
		}
		if err := CheckBrowser(r, "8001"); (err != nil) != tc.rejected {
			t.Errorf("%s: got %v", tc.name, err)
		}
	}
}
