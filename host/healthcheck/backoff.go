package healthcheck

import (
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// limitBackoff corrects the number of failures of a proxy's task. Each failure beyond
// Rules.Fall doubles the time to the next check, which suits one dead proxy but would
// prolong a shared outage. A failure that awaits confirmation therefore adds nothing, and
// the backoff starts over while every proxy of the upstream is failing.
func limitBackoff(tx store.ReadTx, outages map[group]bool, g group, t *statev1.Check, s Sighting) error {
	failed := s.Counts && !s.Good
	if !failed || t.Level == target || s.Run.Failures <= s.Rules.Fall {
		return nil
	}
	if _, known := outages[g]; !known {
		outage, err := allFailing(tx, g, t.Lane)
		if err != nil {
			return err
		}
		outages[g] = outage
	}
	switch {
	case outages[g]:
		s.Run.Failures = s.Rules.Fall
	case !s.Word.Believed(s.Rules, s.Run):
		s.Run.Failures--
	}
	return nil
}

// allFailing reports whether every target of a lane is failing or has yet to recover.
func allFailing(tx store.ReadTx, g group, lane string) (bool, error) {
	record, err := loadGroup(tx, g)
	if err != nil {
		return false, err
	}
	bad, err := tx.Scan(g.bad(lane), 0, store.MaxScore, 0)
	return len(bad) >= int(record.Lanes[lane].GetTargets()), err
}
