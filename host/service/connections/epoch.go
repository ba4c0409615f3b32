package connections

import (
	"time"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Callers and ports ignore a choice whose epoch is below their own. Epochs follow the clock, so that a choice
// after a restore is later than those that the store has lost. That fails if the clock was ahead or is behind,
// so callers and ports also report their epochs. A false report can only confirm the stored choice.

// maxLead is how far a clock may have been ahead. It keeps a false report from using up the epochs.
const maxLead = 100 * 365 * 24 * time.Hour

func isPlausible(tx store.ReadTx, epoch uint64) bool {
	return epoch <= uint64(tx.Now().Add(maxLead).UnixMilli())
}

// beginEpoch marks the record's primaries as the latest choice.
func (c Editor) beginEpoch(record *statev1.Connections) {
	record.ChosenMs = c.tx.Now().UnixMilli()
	record.Tcp.Epoch = max(record.Tcp.Epoch+1, record.ReportedEpoch+1, uint64(record.ChosenMs))
}

// IsUnknownEpoch reports whether a caller or port knows a choice that the store has lost, and has not noted.
func IsUnknownEpoch(tx store.ReadTx, record *statev1.Connections, epoch uint64) bool {
	// The epoch 1 stands for a rule without one.
	return record.Tcp != nil && epoch > max(record.Tcp.Epoch, record.ReportedEpoch, 1) && isPlausible(tx, epoch)
}

// NoteEpoch makes the next choice outrank the epoch of a caller or port. So does the stored one, if it
// was made during the recovery from the loss.
func (c Editor) NoteEpoch(epoch uint64) error {
	record, err := c.load()
	if err != nil || !IsUnknownEpoch(c.tx, record, epoch) {
		return corruption.Ignore(err)
	}
	loss, pending, err := cluster.LastLoss(c.tx)
	if err != nil {
		return err
	}
	record.ReportedEpoch = epoch
	recovering := pending || !loss.IsZero() && c.tx.Now().Sub(loss) < reportTime
	if !recovering || chosenBefore(record, loss) {
		return store.Save(c.tx, Key(c.service), record) // no snapshot shows this
	}
	record.Tcp.Epoch = epoch + 1
	return c.save(record)
}
