package service

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"google.golang.org/protobuf/encoding/prototext"
)

func TestWarnings(t *testing.T) {
	const endpoints = `endpoints:[{variant:"v1" region:"eu" lb_weight:100},{variant:"v2" region:"eu" lb_weight:100}] `
	stats := []*donav1.VariantStats{{Variant: "v2", Requests: 30, Errors: 30}}
	for config, want := range map[string]string{
		`weights{variant:"v1" weight:100}`: "",
		``:                                 "",
		`weights{variant:"v2" weight:100}`: "v2 failed most requests",
		`weights{variant:"v3" weight:100}`: "v3 has weight but no eligible endpoint",
		`residency{allowed_regions:"ue"}`:  "residency policy allows: ue",
		`weights:[{variant:"v3" weight:100},{variant:"v1" standby:true}]`: "failed over to v1",
	} {
		s := &Snapshot{Config: &donav1.ConfigSnapshot{}}
		if err := prototext.Unmarshal([]byte(endpoints+config), s.Config); err != nil {
			t.Fatal(err)
		}
		failOver(s.Config)
		if got := strings.Join(s.Warnings(stats), "; "); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", config, got, want)
		}
	}
}
