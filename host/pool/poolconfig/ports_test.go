package poolconfig_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
)

func TestRangesBansAndSharing(t *testing.T) {
	const document = `cluster: {id: c}
upstreams: [{name: u, protocol: http, shared: true, source: {type: http, url: "http://list.example/", mode: sync}}]
routings:
  - {name: r, upstreams: [{name: u}], match: {ports: [80, 8000-8002]}, targetPolicy: {allowPorts: [1-65535]}, ban: {statuses: [429], duration: 1m}}
`
	c, err := poolconfig.Parse("pool.yaml", document)
	if err != nil {
		t.Fatal(err)
	}
	if r := c.Routings[0]; !slices.Equal(r.Match.Ports, []uint32{80, 8000, 8001, 8002}) || len(r.TargetPolicy.AllowPorts) != 65535 {
		t.Errorf("matches %v and allows %d ports", r.Match.Ports, len(r.TargetPolicy.AllowPorts))
	}
	if !c.Upstreams[0].Source.Syncs() || (poolconfig.Source{Type: poolconfig.HTTP}).Syncs() {
		t.Error("HTTP sources must sync only when configured to")
	}
	if again, err := poolconfig.Parse("rendered", c.Render()); err != nil || !reflect.DeepEqual(c, again) {
		t.Errorf("does not round-trip: %v\n%s", err, c.Render())
	}
	for _, tc := range [][3]string{
		{"1-65535", "9-1", "ascending range"}, {"1-65535", "0-1", "ascending range"}, {"1-65535", "1-65536", "ascending range"},
		{"1-65535", "5, 1-9", "got 5 twice"}, {"1-65535", "1-65535, 1-65535, 1-65535, 1-65535", "in all ranges together"},
		{"429", "407", "other than 407"}, {"shared", "extractReserve: 1, shared", "cannot be extracted"},
	} {
		if _, err := poolconfig.Parse("pool.yaml", strings.Replace(document, tc[0], tc[1], 1)); err == nil || !strings.Contains(err.Error(), tc[2]) {
			t.Errorf("%s: got %v, want %q", tc[1], err, tc[2])
		}
	}
}
