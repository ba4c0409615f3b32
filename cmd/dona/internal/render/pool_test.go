package render

import (
	"strings"
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestExtractionMarksDeniedSites(t *testing.T) {
	lines := Style{}.Extraction(&controlplanev1.ExtractResponse{Proxies: []*controlplanev1.ExtractedProxy{
		{Proxy: &controlplanev1.Proxy{ProxyId: "a"}},
		{Proxy: &controlplanev1.Proxy{ProxyId: "b", DeniedSites: []string{"shop.example"}}},
	}})
	for i, want := range []string{"FAILS AT", "-", "shop.example"} {
		if !strings.HasSuffix(lines[i], want) {
			t.Errorf("line %q does not end with %q", lines[i], want)
		}
	}
}
