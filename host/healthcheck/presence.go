package healthcheck

import (
	"slices"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// present counts a checker as there, and returns what is known of it and of the
// others that are there. A claim from outside becomes what it may be.
func (b *Broker) present(tx store.Tx, c *Claim, now int64) (own *statev1.Checker, live map[string]*statev1.Checker, err error) {
	own = new(statev1.Checker)
	if _, err := store.Load(tx, checkerKey(c.Checker), own); err != nil {
		return nil, nil, err
	}
	if c.Instance != "" {
		if err := b.windowed(tx, c, own, now); err != nil {
			return nil, nil, err
		}
	}
	until := now + milliseconds(b.o.Rules.presence())
	// Written when half of it is over, so that a claim is not a write by itself.
	if c.Instance == "" && !slices.Equal(own.Probes, c.Probes) || own.UntilMs-now < (until-now)/2 {
		own.UntilMs = until
		if c.Instance == "" {
			own.Probes = c.Probes
		}
		if err := store.Save(tx, checkerKey(c.Checker), own); err != nil {
			return nil, nil, err
		}
		if err := tx.IndexPut(checkerIndex, c.Checker, uint64(until)); err != nil {
			return nil, nil, err
		}
	}
	live, err = liveCheckers(tx, now)
	delete(live, c.Checker)
	return own, live, err
}

func liveCheckers(tx store.ReadTx, now int64) (map[string]*statev1.Checker, error) {
	entries, err := tx.Scan(checkerIndex, uint64(now)+1, store.MaxScore, 0)
	if err != nil {
		return nil, err
	}
	if err := store.Fetch(tx, entries, checkerKey); err != nil {
		return nil, err
	}
	live := make(map[string]*statev1.Checker, len(entries))
	for _, e := range entries {
		c := new(statev1.Checker)
		if _, err := store.Load(tx, checkerKey(e.Member), c); err != nil {
			return nil, err
		}
		live[e.Member] = c
	}
	return live, nil
}

// able counts the checkers that can run a probe at a level.
func able(live map[string]*statev1.Checker, probe string, level controlplanev1.CheckLevel) (outside, inside int) {
	for _, c := range live {
		switch {
		case checkedOutside(c, probe, level):
			outside++
		case checkedInside(c, probe):
			inside++
		}
	}
	return outside, inside
}

// judges counts the checkers by whose word targets are judged: those outside, or the
// hosts' where there are none.
func judges(live map[string]*statev1.Checker, probe string, level controlplanev1.CheckLevel) int {
	outside, inside := able(live, probe, level)
	if outside > 0 {
		return outside
	}
	return inside
}
