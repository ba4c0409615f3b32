package callerhealth

import (
	"cmp"
	"slices"

	windows "github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// noResponse is the code of a call that its caller gave up on.
const noResponse = "no response"

// A variantState is what a variant's rolling window shows.
type variantState struct {
	hangs  bool // callers give up far more often than usual
	serves bool // few of the latest calls failed or hung
}

// loadStates compares each variant with the earlier calls of all, because a canary has none.
func loadStates(tx store.ReadTx, service string, variants []string) (states map[string]variantState, err error) {
	var usual *statev1.Histogram
	loaded := map[string]*statev1.Window{}
	for _, variant := range slices.Compact(slices.Sorted(slices.Values(variants))) {
		w, loadErr := windows.LoadWindow(tx, service, variant)
		err = cmp.Or(err, loadErr) // continuing lets a remote store batch the reads
		loaded[variant] = w
		usual = callstats.Sum(usual, w.GetEarlier())
	}
	states = map[string]variantState{}
	for variant, w := range loaded {
		hangs := verdict.Hangs(w, usual)
		states[variant] = variantState{hangs: hangs, serves: !hangs && verdict.FailuresAfter(w, 0, usual).Serving(1)}
	}
	return states, err
}

// onlyUsualCancellations reports whether a log's outage is a chance run of abandoned calls, as a
// service with many long polls has.
func onlyUsualCancellations(tx store.ReadTx, service string, log *statev1.CallerLog) (bool, error) {
	if log.Outage == nil || log.Outage.Unroutable > 0 {
		return false, nil
	}
	var variants []string
	for _, e := range log.Errors {
		if e.Unix < log.Outage.SinceUnix {
			continue
		}
		if e.Code != noResponse {
			return false, nil
		}
		variants = append(variants, e.Variant)
	}
	states, err := loadStates(tx, service, variants)
	fails := func(variant string) bool { return !states[variant].serves }
	return len(variants) > 0 && !slices.ContainsFunc(variants, fails), err
}

// failures counts a variant's failed calls, and its abandoned ones if it hangs.
func (d diagnosis) failures(v *donav1.VariantStats) uint64 {
	if d.states[v.Variant].hangs {
		return v.Errors + v.Abandoned
	}
	return v.Errors
}
