package xds

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestLastResortPriorities(t *testing.T) {
	endpoint := func(n int, variant string) string {
		return fmt.Sprintf(`{id: "%d" address: "127.0.0.%[1]d:80" variant: %q region: "eu" lb_weight: 100}`, n, variant)
	}
	silent := ` endpoints {cause: CAUSE_SILENT endpoint ` + endpoint(1, "a") + `}`
	excluded := `plan {algorithm: ALGORITHM_ROUND_ROBIN group_weights {key: "other" value: 1}} endpoints ` + endpoint(2, "a") + ` endpoints ` + endpoint(3, "b")
	const onlyA = ` weights {variant: "a" weight: 100} weights {variant: "b"}`
	for name, c := range map[string]struct{ snapshot, want string }{
		"excluded by the plan":            {excluded + onlyA + ` last_resort {}`, "a: 2"},
		"excluded, and the policy is off": {excluded + onlyA, "_none:"},
		"only silent":                     {`residency {allowed_regions: "eu"} last_resort {` + silent + `}`, "_all: 1"},
		"weighted":                        {`weights {variant: "a" weight: 100} last_resort {` + silent + `}`, "a: 1"},
		"forbidden region":                {`residency {allowed_regions: "us"} last_resort {` + silent + `}`, "_none:"},
		"quarantined":                     {`quarantined_variants: "a" weights {variant: "a" weight: 100} last_resort {` + silent + `}`, "_none:"},
		"in order": {`weights {variant: "a" weight: 100} endpoints ` + endpoint(4, "a") + ` endpoints ` + endpoint(3, "c") +
			` last_resort {variants: "c"` + silent + ` endpoints {cause: CAUSE_UNHEALTHY endpoint ` + endpoint(2, "a") + `}}`, "a: 4 3 2 1"},
		"deferred rollback": {`weights {variant: "b" weight: 100 standby: true} weights {variant: "a"} endpoints ` + endpoint(2, "b") +
			` last_resort {canary: "b" weights {variant: "b" standby: true} weights {variant: "a" weight: 100}` + silent + `}`, "a: 1 2"},
	} {
		config := translate(parse(t, &donav1.ConfigSnapshot{}, `service: "web" `+c.snapshot))
		var got []string
		for _, s := range config.routes[len(config.routes)-1].split {
			got = append(got, s.variant+":")
			for i, l := range config.assignment(s.variant, s.variant, "", false).Endpoints {
				if l.Priority != uint32(i) || len(l.LbEndpoints) != 1 {
					t.Errorf("%s: locality %d is %v", name, i, l)
				}
				got = append(got, strings.TrimPrefix(ipOf(l.LbEndpoints[0]), "127.0.0."))
			}
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}
