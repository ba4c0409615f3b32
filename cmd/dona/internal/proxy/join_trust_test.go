package proxy

import (
	"log/slog"
	"net/http"
	"net/netip"
	"testing"
)

func TestJoinedListenerBelievesOnlyTrustedPeers(t *testing.T) {
	main := &Server{config: Config{Log: slog.Default(), TrustedProxies: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}}
	member := main.newMember("web", nil)
	for peer, want := range map[string]string{"192.0.2.1:1": "203.0.113.7", "198.51.100.1:1": ""} {
		request := &http.Request{RemoteAddr: peer, Header: http.Header{"X-Forwarded-For": {"203.0.113.7"}}}
		w := &response{server: member, request: request}
		if w.ForwardedClient() != want || w.Bypassed() != (want != "") {
			t.Errorf("from %s: got the client %q and Bypassed %t, want %q", peer, w.ForwardedClient(), w.Bypassed(), want)
		}
		if (&response{server: main, request: request}).Bypassed() {
			t.Errorf("from %s: the main listener is bypassed", peer)
		}
	}
}
