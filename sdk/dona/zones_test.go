package dona_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/routing/mirror"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// zoned returns a snapshot whose plan keeps the callers of zones a and b local. IDs are
// VARIANT-ZONE[-N], and each zone is a region.
func zoned(ids ...string) *donav1.ConfigSnapshot {
	s := &donav1.ConfigSnapshot{Service: "checkout", Version: 1, Plan: &donav1.Plan{
		Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN,
		ZonePlans: []*donav1.ZonePlan{{Zone: "a", GroupWeights: map[string]uint32{"a": 1}}, {Zone: "b", GroupWeights: map[string]uint32{"b": 1}}},
	}}
	for _, id := range ids {
		e := named(id)
		e.Zone = strings.Split(id, "-")[1]
		e.Region = e.Zone
		s.Endpoints = append(s.Endpoints, e)
	}
	return s
}

func TestCallerZone(t *testing.T) {
	type snapshot = donav1.ConfigSnapshot
	canary := func(s *snapshot) { s.Weights = []*donav1.VariantWeight{{Variant: "v2", Weight: 100}, {Variant: "v1"}} }
	for _, tc := range []struct {
		name, zone, down string
		edit             func(*snapshot)
		want             string
	}{
		{"local", "a", "", nil, "v1-a-1:30 v1-a-2:30"},
		{"no zone", "", "", nil, "v1-a-1:20 v1-a-2:20 v1-b:20"},
		{"zone without a plan", "c", "", nil, "v1-a-1:20 v1-a-2:20 v1-b:20"},
		{"one local endpoint is down", "a", "v1-a-1", nil, "v1-a-2:60"},
		{"the zone is down", "b", "v1-b", nil, "v1-a-1:30 v1-a-2:30"},
		{"residency comes first", "a", "", func(s *snapshot) { s.Residency = &donav1.ResidencyPolicy{AllowedRegions: []string{"b"}} }, "v1-b:60"},
		{"the variant runs elsewhere", "a", "", canary, "v2-b:60"},
		{"the variant has its own plan", "a", "", func(s *snapshot) {
			s.Plan.ZonePlans = append(s.Plan.ZonePlans, &donav1.ZonePlan{Zone: "a", Variant: "v1", GroupWeights: map[string]uint32{"b": 1}})
		}, "v1-b:60"},
		{"a large zone is down", "a", "v1-a", func(s *snapshot) {
			for i := range 100 {
				s.Endpoints = append(s.Endpoints, zoned(fmt.Sprint("v1-a-x", i)).Endpoints...)
			}
		}, "v1-b:60"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Setenv("DONA_ZONE", tc.zone)
			synctest.Test(t, func(t *testing.T) {
				ids := []string{"v1-a-1", "v1-a-2", "v1-b", "v2-b"}
				s := zoned(ids...)
				if s.Weights = []*donav1.VariantWeight{{Variant: "v1", Weight: 100}}; tc.edit != nil {
					tc.edit(s)
				}
				f := newFleet(t, s)
				for _, id := range ids {
					if tc.down == "" || !strings.HasPrefix(id, tc.down) {
						f.listen(id)
					}
				}
				f.expect(60, tc.want)
				time.Sleep(2 * time.Second)
				if b := f.Batches(); b[len(b)-1].CallerZone != tc.zone {
					t.Errorf("reported zone %q", b[len(b)-1].CallerZone)
				}
			})
		})
	}
}

func TestZoneOptionOverridesTheEnvironment(t *testing.T) {
	t.Setenv("DONA_ZONE", "not a name")
	if _, err := dona.Dial(t.Context(), "127.0.0.1:1"); err == nil || !strings.Contains(err.Error(), "DONA_ZONE") {
		t.Errorf("Dial: %v", err)
	}
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{Network: donatest.NewNetwork(t, zoned("v1-a", "v1-b"), dona.WithZone("b")), t: t}
		f.client = &http.Client{Transport: f.Client.Transport(dona.TransportConfig{Base: f.Transport()})}
		f.listen("v1-b")
		f.listen("v1-a")
		f.expect(10, "v1-b:10")
	})
}

// Third-party clients verify the checksum without knowing zone plans.
func TestZonePlansSurviveDeltasAndTheCacheOutsideTheChecksum(t *testing.T) {
	next, base := zoned("v1-a"), zoned("v1-a")
	base.Plan.ZonePlans = nil
	sum := digest.OfSnapshot(base)
	base.Checksum = sum[:]
	held, err := mirror.Full(base)
	if err != nil {
		t.Fatal(err)
	}
	if held, err = held.Apply(&donav1.ConfigSnapshot{Service: "checkout", Form: donav1.ConfigSnapshot_FORM_DELTA, BaseVersion: 1, Version: 2,
		Checksum: sum[:], Plan: next.Plan, Replaced: []donav1.ConfigSnapshot_Section{donav1.ConfigSnapshot_SECTION_PLAN}}); err != nil {
		t.Fatal(err)
	}
	dir := cache.Dir{Path: t.TempDir()}
	if err := dir.Save(held.Config(), time.Now()); err != nil {
		t.Fatal(err)
	}
	if kept, err := dir.Load("checkout"); err != nil || !proto.Equal(kept.Snapshot.Config().Plan, next.Plan) {
		t.Errorf("loaded %v, %v", kept, err)
	}
}
