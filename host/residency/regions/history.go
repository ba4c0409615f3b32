package regions

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// HistoryKey is the record of the earlier rules. It is separate from [Key], which every snapshot reads.
const HistoryKey = "past-regions"

// Limits of the history. What it has forgotten counts as unknown.
const (
	maxPastTables     = 128
	maxHistoryBytes   = 512 << 10
	maxPastExceptions = 512
	maxLosses         = 16
)

const forever = math.MaxInt64

// An era is the time in which one table applied.
type era struct {
	residency.Span
	table             *Table // nil if no region had been defined
	unknown           bool   // the history does not have the tables of this time
	excludedEndpoints bool   // the change that ended it may have excluded endpoints
}

// history is the parsed record. It is immutable.
type history struct {
	record     store.Record
	state      *statev1.RuleHistory
	eras       []era
	exceptions map[string][]*statev1.PastException // by service
}

var parsedHistory atomic.Pointer[history]

// loadHistory treats a corrupt record as an empty one, in which every earlier table is unknown.
func loadHistory(tx store.ReadTx) (*history, error) {
	record, err := tx.Get(HistoryKey)
	if err != nil {
		return nil, err
	}
	h := parsedHistory.Load()
	if h != nil && h.record.Version == record.Version && bytes.Equal(h.record.Value, record.Value) {
		return h, nil
	}
	h = &history{record: record, state: new(statev1.RuleHistory), exceptions: map[string][]*statev1.PastException{}}
	if proto.Unmarshal(record.Value, h.state) != nil {
		h.state.Reset()
	}
	for _, past := range h.state.Tables {
		h.addEra(past)
	}
	for _, past := range h.state.Exceptions {
		h.exceptions[past.Service] = append(h.exceptions[past.Service], past)
	}
	parsedHistory.Store(h)
	return h, nil
}

func (h *history) addEra(past *statev1.PastRegions) {
	next := era{Span: residency.Span{FromMS: past.Regions.GetChangedMs(), ToMS: past.ReplacedMs}, excludedEndpoints: past.ExcludedEndpoints}
	if past.Regions != nil {
		table, err := newTable(past.Regions)
		if err != nil {
			return // its time is unknown
		}
		table.record.Version = past.Version
		next.table = table
	}
	h.eras = appendEra(h.eras, next)
}

// appendEra first adds an unknown era if next does not follow the last one directly. It does not
// modify eras.
func appendEra(eras []era, next era) []era {
	var end int64
	if len(eras) > 0 {
		end = eras[len(eras)-1].ToMS
	}
	eras = slices.Clip(eras)
	if end != next.FromMS {
		eras = append(eras, era{Span: residency.Span{FromMS: min(end, next.FromMS), ToMS: next.FromMS}, unknown: true})
	}
	return append(eras, next)
}

// CheckHistory returns [store.ErrDamaged] if the history is corrupt. The next change of the regions
// replaces it.
func CheckHistory(tx store.ReadTx) error {
	_, err := store.Load(tx, HistoryKey, new(statev1.RuleHistory))
	return err
}

// editHistory changes the record, and then drops its oldest parts until it is within its limits.
func editHistory(tx store.Tx, edit func(*statev1.RuleHistory)) error {
	state := new(statev1.RuleHistory)
	if err := corruption.LoadOrEmpty(tx, HistoryKey, state); err != nil {
		return err
	}
	edit(state)
	for len(state.Exceptions) > maxPastExceptions {
		state.Forgotten = state.Exceptions[0]
		state.Exceptions = state.Exceptions[1:]
	}
	for len(state.Losses) > maxLosses {
		state.Losses[1].FromMs = min(state.Losses[0].FromMs, state.Losses[1].FromMs)
		state.Losses = state.Losses[1:]
	}
	state.Tables = state.Tables[max(0, len(state.Tables)-maxPastTables):]
	for len(state.Tables) > 0 && proto.Size(state) > maxHistoryBytes {
		state.Tables = state.Tables[1:]
	}
	return store.Save(tx, HistoryKey, state)
}

// rememberTable adds the stored table to the history, before next replaces it.
func rememberTable(tx store.Tx, next *Table, excludesEndpoints bool) error {
	old, err := Load(tx)
	if errors.Is(err, store.ErrDamaged) {
		return nil // its time stays unknown
	}
	if err != nil {
		return err
	}
	past := &statev1.PastRegions{Version: old.Version(), ReplacedMs: next.ChangedMS(), ExcludedEndpoints: excludesEndpoints}
	if old != nil {
		past.Regions = old.state
	}
	return editHistory(tx, func(h *statev1.RuleHistory) { h.Tables = append(h.Tables, past) })
}

// RememberLoss notes that the store has lost what was written in a time. Callers may have received
// rules then that the history does not have.
func RememberLoss(tx store.Tx, lost residency.Span) error {
	return editHistory(tx, func(h *statev1.RuleHistory) {
		h.Losses = append(h.Losses, &statev1.LostTime{FromMs: lost.FromMS, ToMs: lost.ToMS})
	})
}
