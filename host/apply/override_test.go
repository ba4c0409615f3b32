package apply

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

func TestOverrideTemplateKeepsTheOtherSettings(t *testing.T) {
	for _, gate := range []string{"compare", "sequential", "threshold"} {
		base := "{service: web, rollout: {auto: true, warmup: 1m, gate: " + gate
		for _, settings := range []string{"step: 2m", "max_error: 1", "steps: [1, 100]", "accept: ['slow:/a']"} {
			got, want := parseTemplate(t, base+"}}"), parseTemplate(t, base+", "+settings+"}}")
			want.Overrides = got.Overrides
			if err := new(RolloutPlane).OverrideTemplate(got, settings); err != nil || !proto.Equal(got, want) {
				t.Errorf("%s with %s: got %v and %v, want %v", gate, settings, got, err, want)
			}
		}
	}
	for _, invalid := range []string{"true", "[a]", "{", "auto: false", "gate: threshold", "analysis: []", "Analysis: []", "<<: {auto: false}", "minCapacity: 1", "bake: 24h", "steps: [50]"} {
		if new(RolloutPlane).OverrideTemplate(parseTemplate(t, withRollout("auto: true")), invalid) == nil {
			t.Errorf("%q was accepted", invalid)
		}
	}
}
