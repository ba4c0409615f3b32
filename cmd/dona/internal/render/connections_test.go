package render

import (
	"regexp"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func expectStatusLines(t *testing.T, reply *donav1.StatusReply, patterns ...string) {
	t.Helper()
	got := strings.Join(Style{}.Status(reply), "\n")
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)^" + pattern + "$").MatchString(got) {
			t.Errorf("no line matches %q in:\n%s", pattern, got)
		}
	}
}

func TestStatusNamesPlaintextCallers(t *testing.T) {
	expectStatusLines(t, &donav1.StatusReply{
		Config: &donav1.ConfigSnapshot{Service: "pay", Endpoints: []*donav1.Endpoint{{Id: "old", LbWeight: 50}, {Id: "new", LbWeight: 50, Mtls: true}}},
		Policy: &donav1.ServicePolicy{Plaintext: new(true)},
		Connections: &donav1.ConnectionStatus{
			PlaintextAccepted: true, ExposedAddresses: map[string]string{"new": "0.0.0.0:80"},
			PlaintextCallers: []*donav1.PlaintextCaller{{Address: "10.0.0.7", Services: []string{"shop"}, LastSeenUnixMs: 1_800_000_000_000}},
		},
	}, `old .* no`, `new .* yes, but exposed`, `10.0.0.7 +shop +2027-01-15 08:00 UTC`, `plaintext +accepted from anyone, .* dona policy set pay --plaintext=false`)
}

func TestStatusNamesThePrimaries(t *testing.T) {
	expectStatusLines(t, &donav1.StatusReply{
		Config: &donav1.ConfigSnapshot{Service: "db", Endpoints: []*donav1.Endpoint{{Id: "a", Variant: "v1", LbWeight: 50}, {Id: "b", Variant: "v1", LbWeight: 50}}},
		Connections: &donav1.ConnectionStatus{
			Tcp: true, WaitingEndpoints: []string{"b"},
			Primaries: []*donav1.Primary{{Boundary: "eu", EndpointId: "a"}, {EndpointId: "c", Problem: "it is gone"}},
		},
	}, `a .* primary +no`, `b .* waiting +no`, `primary +a for callers in boundary eu`,
		`primary +c \(unavailable\) for callers outside every boundary`, `waiting +b; to switch: dona policy set db --primary b`)
}
