package proxylist_test

import (
	"testing"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestConfiguredHTTPSIsNoHint(t *testing.T) {
	for protocol, want := range map[controlplanev1.Proxy_Protocol]bool{controlplanev1.Proxy_PROTOCOL_HTTPS: true, controlplanev1.Proxy_PROTOCOL_HTTP: false} {
		entries := proxylist.Read("proxy.example:8443\n", proxylist.Options{Protocol: protocol}).Entries
		if len(entries) != 1 || entries[0].Scheme != want {
			t.Errorf("%v: got %+v", protocol, entries)
		}
	}
}
