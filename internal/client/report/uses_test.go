package report_test

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func TestFlagUses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := &inbox{}
		r := start(box)
		adult := []*donav1.TargetingRule{{Conditions: []*donav1.Condition{{Subject: &donav1.Condition_Attribute{Attribute: "age"},
			Operator: donav1.Condition_OPERATOR_NUM_GE, Values: []string{"18"}}}}}
		flags := []*donav1.FlagRule{
			{Flag: "segment:adult", Type: donav1.FlagType_FLAG_TYPE_SEGMENT, Targeting: adult},
			{Flag: "a", Prerequisites: []*donav1.Condition{{Subject: &donav1.Condition_Segment{Segment: "adult"}}}},
			{Flag: "b"}, {Flag: "c", RolloutPercent: 100, RolloutVariant: "v1"},
		}
		for i := range 1500 {
			flags = append(flags, &donav1.FlagRule{Flag: fmt.Sprint("d", i)})
		}
		track := func() *decide.Program {
			p, err := decide.Compile(&donav1.ConfigSnapshot{Service: "shop", Flags: flags, Endpoints: []*donav1.Endpoint{{Id: "e", Variant: "v1", LbWeight: 1}}}, nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Track(p)
			return p
		}
		sent := 0
		expect := func(want map[string]uint32) {
			t.Helper()
			time.Sleep(5 * time.Second)
			got := map[string]uint32{}
			for _, b := range box.all()[sent:] {
				if sent++; len(b.FlagUses) == 0 || len(b.FlagUses) > 1024 {
					t.Errorf("a batch has %d uses", len(b.FlagUses))
				}
				for _, u := range b.FlagUses {
					got[u.Flag] += u.TypeErrors
				}
			}
			if !maps.Equal(got, want) {
				t.Errorf("type errors by used flag: %v, want %v", got, want)
			}
		}
		p, next, req := track(), track(), decide.Request{Attributes: []decide.Attribute{decide.String("age", "old")}}
		p.Explain(req)
		_, _, _ = p.ExplainFlag("a", req)
		expect(nil)

		_, _ = p.EvaluateFlag("a", &req)
		_, _ = next.EvaluateFlag("a", &req)
		expect(map[string]uint32{"a": 2, "segment:adult": 2})

		next.Decide(&req)
		expect(map[string]uint32{"a": 1, "segment:adult": 1, "b": 0, "c": 0})

		all := map[string]uint32{}
		for _, f := range flags[4:] {
			_, _ = next.EvaluateFlag(f.Flag, &req)
			all[f.Flag] = 0
		}
		expect(all)
		if err := r.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

func TestFlagUsesDoNotDelayClose(t *testing.T) {
	for _, inFlight := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, p := start(&inbox{answer: func(int) error { return status.Error(codes.Unavailable, "down") }}), program(t)
			r.Track(p)
			_, _ = p.EvaluateFlag("on", &decide.Request{})
			if inFlight {
				time.Sleep(5 * time.Second)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			if err := r.Close(ctx); err != nil || time.Since(began) > time.Second {
				t.Errorf("in flight %t: Close took %v and returned %v", inFlight, time.Since(began), err)
			}
		})
	}
}
