package render

import (
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestStableVariant(t *testing.T) {
	for status, want := range map[string]string{
		``:                                   "",
		`config {endpoints {variant: "v1"}}`: "v1",
		`config {endpoints {variant: "v1"} endpoints {variant: "v2"}}`:                                         "",
		`config {weights {variant: "v2" weight: 100}} rollout {state: STATE_PROGRESSING stable_variant: "v1"}`: "v1",
		`config {weights {variant: "v2" weight: 100}} rollout {state: STATE_PROMOTED stable_variant: "v1"}`:    "v2",
		`config {weights {variant: "v2"} weights {variant: "v1" weight: 100}}`:                                 "v1",
		`config {weights {variant: "v2"} weights {variant: "v1" weight: 100 standby: true}}`:                   "v2",
		`config {weights {variant: "v3" weight: 100} last_resort {weights {variant: "v2" weight: 100}}}`:       "v2",
	} {
		var reply donav1.StatusReply
		if err := prototext.Unmarshal([]byte(status), &reply); err != nil {
			t.Fatal(err)
		}
		if got := StableVariant(&reply); got != want {
			t.Errorf("%s: got %q, want %q", status, got, want)
		}
	}
}
