package reports

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

// FlagUnits has the UnitCounts of each flag, by the caller's service, which is empty if unknown.
type FlagUnits map[string]map[string]UnitCounts

// UnitCounts are evaluations that reached a percentage, by whether the request had a unit.
type UnitCounts struct{ With, Without uint64 }

func (f *FlagUnits) add(caller string, use *donav1.FlagUse) {
	if use.WithUnit == 0 && use.WithoutUnit == 0 {
		return
	}
	if *f == nil {
		*f = FlagUnits{}
	}
	byCaller := (*f)[use.Flag]
	if byCaller == nil {
		byCaller = map[string]UnitCounts{}
		(*f)[use.Flag] = byCaller
	}
	sum := byCaller[caller]
	byCaller[caller] = UnitCounts{With: sum.With + uint64(use.WithUnit), Without: sum.Without + uint64(use.WithoutUnit)}
}
