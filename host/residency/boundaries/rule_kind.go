package boundaries

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// RegionRules lets the hosts keep a copy of the regions. Each is a rule of its own, so that
// defining one in a recovered store does not replace the others.
func RegionRules(log *audit.Log) rules.Kind {
	restore := func(tx store.Tx, actor, _ string, lost []*rules.Rule) error {
		before, err := regions.Load(tx)
		table := before
		for i := 0; err == nil && i < len(lost); i++ {
			table, err = table.Replace(lost[i].Name, regionOf(lost[i]), tx.Now())
		}
		if err == nil {
			err = table.Restore(tx)
		}
		for i := 0; err == nil && i < len(lost); i++ {
			e := entry(actor, lost[i].Name, &donav1.RegionChange{Region: regionOf(lost[i]), Previous: before.Get(lost[i].Name)})
			e.Detail["reason"] = rules.RestoreReason
			err = log.Append(tx, audit.HostChain, e)
		}
		return err
	}
	return rules.Kind{Key: regions.Key, Permanent: true, Read: readRegions, Restore: restore, Describe: describeRegion}
}

func readRegions(record store.Record) (found []*rules.Rule, err error) {
	var state statev1.Regions
	if proto.Unmarshal(record.Value, &state) != nil || state.ChangedMs == 0 {
		return nil, store.ErrDamaged
	}
	for _, r := range state.Regions {
		value, err := proto.MarshalOptions{Deterministic: true}.Marshal(r.Region)
		if err != nil || r.Region.GetName() == "" {
			return nil, store.ErrDamaged
		}
		found = append(found, &rules.Rule{Name: r.Region.Name, Value: value, ChangedMs: r.BoundedMs})
	}
	return found, nil
}

// regionOf returns nil for a deleted region.
func regionOf(rule *rules.Rule) *donav1.Region {
	region := new(donav1.Region)
	if len(rule.Value) == 0 || proto.Unmarshal(rule.Value, region) != nil {
		return nil
	}
	return region
}

func describeRegion(_ string, rule *rules.Rule) string {
	region := regionOf(rule)
	if region == nil {
		return "region " + rule.Name + " is deleted"
	}
	boundary := "no boundary"
	if region.Boundary != "" {
		boundary = "boundary " + region.Boundary
	}
	return fmt.Sprintf("region %s is in %s, with %s", rule.Name, boundary, cmp.Or(strings.Join(region.Networks, ", "), "no network"))
}
