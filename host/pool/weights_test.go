package pool

import (
	"maps"
	"testing"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestUpstreamWeights(t *testing.T) {
	proxies := []*controlplanev1.Proxy{{ProxyId: "1", Upstream: "a"}, {ProxyId: "2", Upstream: "a"}, {ProxyId: "3", Upstream: "b"}}
	for _, c := range []struct {
		a, b uint32
		want map[string]uint32
	}{
		{1, 1, nil},
		{50, 50, map[string]uint32{"a": 50, "b": 50}},
		{2, 1, map[string]uint32{"a": 2, "b": 1}},
		{1, 0, map[string]uint32{"a": 1, "b": 0}},
	} {
		refs := []*controlplanev1.UpstreamRef{{Name: "a", Weight: c.a}, {Name: "b", Weight: c.b}}
		if got := planFor(&poolconfig.Routing{}, nil, refs, proxies).GroupWeights; !maps.Equal(got, c.want) {
			t.Errorf("weights %d and %d: got %v, want %v", c.a, c.b, got, c.want)
		}
	}
}
