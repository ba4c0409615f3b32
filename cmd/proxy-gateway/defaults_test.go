package main

import (
	"io"
	"testing"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/settings"
)

func TestDefaultIDs(t *testing.T) {
	instances := map[string]bool{"": true}
	for listen, worker := range map[string]string{"": "gateway-3128", "127.0.0.1:3129": "gateway-3129", "[::1]:3128": "gateway-3128-__1"} {
		s, err := settings.Read([]string{"-dev", "-listen", listen}, nil, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if s.ControlPlane != "127.0.0.1:7600" || s.TLS != nil || s.ClusterID != "default" || s.WorkerID != worker || instances[s.InstanceID] {
			t.Errorf("-listen %q: %+v", listen, s)
		}
		instances[s.InstanceID] = true
	}
	if _, err := settings.Read([]string{"-dev", "-control-plane", "192.0.2.1:7600"}, nil, io.Discard); err == nil {
		t.Error("-dev accepts plaintext to another machine")
	}
}
