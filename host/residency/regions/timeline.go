package regions

import (
	"errors"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A Timeline has the current and the earlier rules, as one transaction reads them.
type Timeline struct {
	tx       store.ReadTx
	history  *history
	eras     []era // oldest first, without holes; the last is the current one
	services map[string]serviceRules
}

// serviceRules are the exceptions of one service.
type serviceRules struct {
	grants  []grant
	corrupt bool
}

// LoadTimeline reads the rules. If the regions are corrupt, the current ones are unknown.
func LoadTimeline(tx store.ReadTx) (*Timeline, error) {
	if _, err := tx.GetMany(Key, HistoryKey); err != nil {
		return nil, err
	}
	h, err := loadHistory(tx)
	if err != nil {
		return nil, err
	}
	table, err := Load(tx)
	corrupt := errors.Is(err, store.ErrDamaged)
	if err != nil && !corrupt {
		return nil, err
	}
	current := era{Span: residency.Span{FromMS: table.ChangedMS(), ToMS: forever}, table: table, unknown: corrupt}
	eras := []era{current}
	if table != nil {
		eras = appendEra(h.eras, current)
	}
	return &Timeline{tx: tx, history: h, eras: eras, services: map[string]serviceRules{}}, nil
}

// loadServices reads the policies that are not loaded yet, in one round trip.
func (l *Timeline) loadServices(services ...string) error {
	var missing, keys []string
	for _, service := range services {
		if _, loaded := l.services[service]; !loaded {
			missing = append(missing, service)
			keys = append(keys, PolicyKey(service))
		}
	}
	if len(keys) == 0 {
		return nil
	}
	records, err := l.tx.GetMany(keys...)
	if err != nil {
		return err
	}
	for i, service := range missing {
		policy := new(statev1.Policy)
		if store.Parse(keys[i], records[i], policy) != nil {
			l.services[service] = serviceRules{corrupt: true}
			continue
		}
		l.services[service] = serviceRules{grants: l.history.grants(service, policy)}
	}
	return nil
}

// eraOf returns the index of the oldest era that a snapshot's version can be from.
func (l *Timeline) eraOf(version uint64) int {
	for i, e := range slices.Backward(l.eras) {
		if !e.unknown && e.table.Version() <= version {
			return i
		}
	}
	return 0
}

// eraAt returns the index of the era that has a time.
func (l *Timeline) eraAt(unixMS int64) int {
	for i, e := range slices.Backward(l.eras) {
		if e.FromMS <= unixMS {
			return i
		}
	}
	return 0
}

// knownFrom returns the table of an era or, if that is unknown, the next one that is known.
func (l *Timeline) knownFrom(index int) *Table {
	for _, e := range l.eras[index:] {
		if !e.unknown {
			return e.table
		}
	}
	return nil
}

// VersionAt returns the version of the regions at a time, or 0 if there were none or that is unknown.
func (l *Timeline) VersionAt(unixMS int64) uint64 { return l.eras[l.eraAt(unixMS)].table.Version() }

// DefinedAt reports whether any region was defined at a time, or may have been.
func (l *Timeline) DefinedAt(unixMS int64) bool {
	e := l.eras[l.eraAt(unixMS)]
	return e.unknown || e.table.Defined()
}
