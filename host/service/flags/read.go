package flags

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Decode parses a flag's record and sets the rule's version.
func Decode(key string, rec store.Record) (*statev1.FlagState, error) {
	state := new(statev1.FlagState)
	if err := stored.Parse(key, rec.Value, state); err != nil {
		return nil, err
	}
	state.Rule.Version = rec.Version
	return state, nil
}

// State reads one flag or segment. Refusals: Invalid, NotFound.
func State(tx store.ReadTx, service, key string) (*statev1.FlagState, error) {
	if err := checkFlagNames(service, key); err != nil {
		return nil, err
	}
	state := new(statev1.FlagState)
	version, err := stored.Load(tx, Key(service, key), state)
	if version == 0 {
		return nil, cmp.Or(err, errNoFlag(service, key))
	}
	state.Rule.Version = version
	return state, nil
}

// States reads a service's flags and segments in the order of their keys, except corrupt ones.
func States(tx store.ReadTx, service string) ([]*statev1.FlagState, error) {
	entries, err := tx.Scan(Index(service), 0, 0, 0)
	keys := make([]string, len(entries))
	for i, e := range entries {
		keys[i] = Key(service, e.Member)
	}
	var records []store.Record
	if err == nil {
		records, err = tx.GetMany(keys...)
	}
	if err != nil {
		return nil, fmt.Errorf("service: flags of %s: %w", service, err)
	}
	states := make([]*statev1.FlagState, 0, len(records))
	for i, rec := range records {
		if !rec.Exists() {
			continue
		}
		if state, err := Decode(keys[i], rec); err == nil {
			states = append(states, state)
		}
	}
	return states, nil
}

// Rules is States with only the rule of each flag.
func Rules(tx store.ReadTx, service string) ([]*donav1.FlagRule, error) {
	states, err := States(tx, service)
	rules := make([]*donav1.FlagRule, len(states))
	for i, state := range states {
		rules[i] = state.Rule
	}
	return rules, err
}

// CountSegments counts a service's segments without reading their definitions.
func CountSegments(tx store.ReadTx, service string) (segments uint32, err error) {
	entries, err := tx.Scan(Index(service), 0, 0, 0)
	for _, e := range entries {
		if strings.HasPrefix(e.Member, flagrule.SegmentPrefix) {
			segments++
		}
	}
	return segments, err
}
