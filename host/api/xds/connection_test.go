package xds

import (
	"slices"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestEndpointsThatRequireMTLSAreWithheld(t *testing.T) {
	const (
		plain  = `endpoints {id: "a" address: "10.0.0.1:80" variant: "v1" lb_weight: 1} `
		secure = `endpoints {id: "b" address: "10.0.0.2:80" variant: "v1" lb_weight: 1 mtls: true} `
		spare  = `last_resort {endpoints {endpoint {id: "c" address: "10.0.0.3:80" variant: "v1" lb_weight: 1 mtls: true}}} `
	)
	for _, c := range []struct{ name, snapshot, want, warning string }{
		{"plaintext is accepted", plain + secure + spare, "10.0.0.1 10.0.0.2 10.0.0.3", ""},
		{"mTLS is required", plain + secure + spare + `connection {mtls_required: true}`, "", "dona run --call web,"},
		{"TCP with mTLS", secure + spare + `connection {tcp: true}`, "", "dona run --call tcp:web"},
		{"TCP without mTLS", plain + `connection {tcp: true}`, "10.0.0.1", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := parse(t, &donav1.ConfigSnapshot{}, `service: "web" `+c.snapshot)
			var ips []string
			for _, variant := range []string{allVariants, "v1"} {
				for _, locality := range translate(s).assignment("web/"+variant, variant, "", false).Endpoints {
					for _, e := range locality.LbEndpoints {
						ips = append(ips, ipOf(e))
					}
				}
			}
			slices.Sort(ips)
			if got := strings.Join(slices.Compact(ips), " "); got != c.want {
				t.Errorf("clients get %q, want %q", got, c.want)
			}
			warnings := strings.Join(Warnings(s), "\n")
			if !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
				t.Errorf("the warnings are %q, want %q", warnings, c.warning)
			}
		})
	}
}
