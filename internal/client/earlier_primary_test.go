package client_test

import (
	"testing"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// choice is what a host reports of a TCP service. Each endpoint is in a region of its own name.
type choice struct {
	primary string
	epoch   uint64
	lost    bool
	region  string // the only allowed one
}

func (c choice) snapshot(version uint64) *donav1.ConfigSnapshot {
	rules := &donav1.ConnectionRules{Tcp: true, Primary: c.primary, PrimaryEpoch: c.epoch, PrimaryLost: c.lost}
	s := &donav1.ConfigSnapshot{Service: "db", Version: version, Connection: rules}
	if c.primary != "" {
		s.Endpoints = []*donav1.Endpoint{{Id: c.primary, Address: c.primary + ".test:5432", Variant: "v1", Region: c.primary, LbWeight: 100}}
	}
	if c.region != "" {
		s.Residency = &donav1.ResidencyPolicy{AllowedRegions: []string{c.region}}
	}
	sum := digest.OfSnapshot(s)
	s.Checksum = sum[:]
	return s
}

func TestCallerNeverReturnsToAnEarlierPrimary(t *testing.T) {
	for name, c := range map[string]struct {
		then []choice // after the choice of b in epoch 20
		want string
	}{
		"restore":                      {[]choice{{primary: "a", epoch: 10}}, "b"},
		"restore without a primary":    {[]choice{{epoch: 1, lost: true}}, "b"},
		"choice for another boundary":  {[]choice{{epoch: 1, lost: true}, {epoch: 30, lost: true}}, "b"},
		"choice after a restore":       {[]choice{{primary: "a", epoch: 10}, {primary: "a", epoch: 30}}, "a"},
		"restore of a residency rule":  {[]choice{{primary: "a", epoch: 10, region: "a"}}, ""},
		"switch by an earlier release": {[]choice{{primary: "a"}}, "a"},
		"the same, from a new host":    {[]choice{{primary: "a", epoch: 20}}, "a"},
		"restore after an old host":    {[]choice{{primary: "b"}, {primary: "a", epoch: 10}}, "b"},
	} {
		for manner, restarts := range map[string]bool{"running": false, "restarting": true} {
			t.Run(name+"/"+manner, func(t *testing.T) {
				options := client.DefaultOptions()
				options.CacheDir, options.Random = t.TempDir(), func() float64 { return 0.02 }
				var h *scriptedHost
				var caller *client.Client
				for i, next := range append([]choice{{primary: "b", epoch: 20}}, c.then...) {
					if restarts && caller != nil {
						caller.Close()
					}
					if restarts || caller == nil {
						h = startHost(t)
						started, err := client.Dial(t.Context(), h.address, options)
						if err != nil {
							t.Fatal(err)
						}
						t.Cleanup(func() { started.Close() })
						caller = started
					}
					version := uint64(i + 1)
					h.frames <- next.snapshot(version)
					donatest.Until(t, "the snapshot applies", func() bool { return caller.Service("db").Status().Version == version })
				}
				endpoints, err := caller.Service("db").Endpoints()
				var got string
				for _, e := range endpoints {
					got += e.ID
				}
				if got != c.want || err != nil {
					t.Errorf("the caller uses %q (%v), want %q", got, err, c.want)
				}
			})
		}
	}
}
