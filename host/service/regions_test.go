package service_test

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func beatAt(id, variant, region, address string) *donav1.EndpointHeartbeat {
	b := beat(id, variant, region)
	b.Address = address
	return b
}

func TestOneAddressInTwoRegions(t *testing.T) {
	w := newWorld(t)
	w.register(beatAt("a", "v1", "eu-west", "10.1.0.1:80"))
	w.register(beatAt("b", "v1", "eu-west", "10.1.0.1:80"))
	w.register(beatAt("c", "v1", "", "10.1.0.1:80"))
	w.register(beatAt("d", "v1", "us-east", "10.1.0.1:81"))
	if got := w.build(nil).Warnings(nil); len(got) > 0 {
		t.Fatalf("warnings without a conflict: %q", got)
	}
	w.register(beatAt("e", "v1", "us-east", "10.1.0.1:80"))
	got := strings.Join(w.build(nil).Warnings(nil), "\n")
	if !strings.Contains(got, "address 10.1.0.1:80 is registered in two regions, as a in eu-west and as e in us-east") {
		t.Errorf("warnings: %q", got)
	}
}
