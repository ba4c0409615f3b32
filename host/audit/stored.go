package audit

import (
	"cmp"
	"context"
	"math"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// StoredRows passes on the rows of a chain's entries since a time, as far as they are not archived.
// It skips an entry that cannot be decoded.
func (l *Log) StoredRows(ctx context.Context, st store.Store, chain string, sinceMS int64, rows residency.Rows) error {
	var e residency.Entry
	for through := uint64(math.MaxUint64); ; {
		var lines []store.LogEntry
		if err := st.View(ctx, func(tx store.ReadTx) (err error) {
			lines, _, err = l.readBackward(tx, chain, through)
			return err
		}); err != nil || len(lines) == 0 {
			return err
		}
		for _, line := range lines {
			if e.Parse(line.Seq, line.Payload) == nil && e.TimeMS >= sinceMS {
				_ = residency.Read(&e, rows)
			}
		}
		if e.TimeMS < sinceMS {
			return nil
		}
		through = lines[0].Seq - 1
	}
}

// LastWriteBefore returns the time of a chain's latest stored entry before a time, or 0.
func (l *Log) LastWriteBefore(tx store.ReadTx, chain string, beforeMS int64) (timeMS int64, err error) {
	high, _, headErr := l.Head(tx, chain)
	start, err := l.Start(tx, chain)
	if err := cmp.Or(headErr, err); err != nil {
		return 0, err
	}
	for low := start.Seq() + 1; low <= high; {
		middle := (low + high) / 2
		lines, err := tx.ReadLog(logName(chain), middle, 1)
		if err != nil || len(lines) == 0 {
			return timeMS, err
		}
		var e residency.Entry
		if e.Parse(middle, lines[0].Payload) == nil && e.TimeMS < beforeMS {
			timeMS, low = e.TimeMS, middle+1
		} else {
			high = middle - 1
		}
	}
	return timeMS, nil
}
