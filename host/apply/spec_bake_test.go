package apply

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

func TestBakeImpliesARehearsal(t *testing.T) {
	got := parseTemplate(t, "{service: web, rollout: {auto: true, bake: 24h}}")
	want := parseTemplate(t, "{service: web, rollout: {auto: true, bake: 1440m, rehearse: true}}")
	if !proto.Equal(got, want) || got.GetBakeSeconds() != 86_400 {
		t.Errorf("got %v, want %v", got, want)
	}
	off := parseTemplate(t, "{service: web, rollout: {auto: true, bake: 0}}")
	if off.BakeSeconds == nil || off.GetRehearse() {
		t.Errorf("bake: 0 gives %v", off)
	}
}
