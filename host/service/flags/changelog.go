package flags

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The limits include deleted flags. The oldest changes are removed first.
const (
	changesPerFlag    = 100
	bytesPerFlag      = 16 << 20
	changesPerService = 5_000
	bytesPerService   = 64 << 20

	smallLists = 1 << 10 // lists up to this many bytes are copied into every change
)

// HistoryIndex names the index of a service's changes.
func HistoryIndex(service string) string { return "flaghistory/" + service }

// HistoryKey names the record of an index member.
func HistoryKey(service, member string) string { return HistoryIndex(service) + "/" + member }

// changeLog is the index of a service's past changes, within one transaction. The changes are
// outside the audit chain, so they can contain rule values and can be deleted.
//
// Adding and trimming use only the index, so a corrupt record cannot block a change.
type changeLog struct {
	service string
	entries []entry // oldest first
	latest  map[string]uint64
}

type entry struct {
	member, flag string
	number       uint64
	size         int
	unixMS       int64
}

// openChangeLog reads a service's index.
func openChangeLog(tx store.ReadTx, service string) (*changeLog, error) {
	members, err := tx.Scan(HistoryIndex(service), 0, store.MaxScore, 0)
	h := &changeLog{service: service, latest: map[string]uint64{}}
	for _, m := range members {
		flag, rest, _ := strings.Cut(m.Member, "/")
		e := entry{member: m.Member, flag: flag, unixMS: int64(m.Score)}
		_, _ = fmt.Sscanf(rest, "%d/%d", &e.number, &e.size) // a malformed member still counts and ages out
		h.note(e)
	}
	return h, err
}

func (h *changeLog) note(e entry) {
	h.entries, h.latest[e.flag] = append(h.entries, e), max(h.latest[e.flag], e.number)
}

// latestNumber returns the number of a flag's newest change, or 0.
func (h *changeLog) latestNumber(flag string) uint64 { return h.latest[flag] }

// add stores a change, whose definitions come from splitDefinition. Large lists are stored only by
// the change that replaces them. Without withLists, none are stored.
func (h *changeLog) add(tx store.Tx, flag string, withLists bool, c *statev1.FlagChangeRecord) error {
	replaced := !bytes.Equal(c.Before.GetListsSha256(), c.After.GetListsSha256())
	for _, d := range []*statev1.FlagDefinition{c.Before, c.After} {
		if d != nil && (!withLists || len(d.Lists) > smallLists && (d == c.After || !replaced)) {
			d.Lists = nil
		}
	}
	e := entry{flag: flag, number: c.Number, size: proto.Size(c), unixMS: c.UnixMs}
	e.member = fmt.Sprintf("%s/%010d/%d", flag, e.number, e.size) // padded, to sort within a millisecond
	h.note(e)
	if err := store.Save(tx, HistoryKey(h.service, e.member), c); err != nil {
		return err
	}
	return tx.IndexPut(HistoryIndex(h.service), e.member, uint64(e.unixMS))
}

// trim enforces the limits. If the service has too many bytes, only flags above an equal
// share lose changes, so that a few large lists cannot displace everything else.
func (h *changeLog) trim(tx store.Tx) error {
	changes, size := len(h.entries), 0
	flagChanges, flagSize := map[string]int{}, map[string]int{}
	count := func(e entry, n int) {
		flagChanges[e.flag] += n
		flagSize[e.flag] += n * e.size
		size += n * e.size
	}
	for _, e := range h.entries {
		count(e, 1)
	}
	return h.remove(tx, func(e entry) bool {
		excess := flagChanges[e.flag] > changesPerFlag || flagSize[e.flag] > bytesPerFlag || changes > changesPerService ||
			size > bytesPerService && flagSize[e.flag] > bytesPerService/len(flagSize)
		if excess {
			changes--
			count(e, -1)
		}
		return excess
	})
}

// delete removes all changes of a flag.
func (h *changeLog) delete(tx store.Tx, flag string) error {
	return h.remove(tx, func(e entry) bool { return e.flag == flag })
}

func (h *changeLog) remove(tx store.Tx, selected func(entry) bool) (err error) {
	h.entries = slices.DeleteFunc(h.entries, func(e entry) bool {
		if err != nil || !selected(e) {
			return false
		}
		err = store.PurgeMember(tx, HistoryIndex(h.service), HistoryKey(h.service, ""), e.member)
		return true
	})
	return err
}

// changes returns a flag's changes, newest first. It completes their definitions from each
// other and from the current rule, which may be nil. A corrupt change has no action.
func (h *changeLog) changes(tx store.ReadTx, flag string, current *donav1.FlagRule) ([]*statev1.FlagChangeRecord, error) {
	var changes []*statev1.FlagChangeRecord
	var keys []string
	for _, e := range slices.Backward(h.entries) {
		if e.flag == flag {
			changes, keys = append(changes, &statev1.FlagChangeRecord{Number: e.number, UnixMs: e.unixMS}), append(keys, HistoryKey(h.service, e.member))
		}
	}
	records, err := tx.GetMany(keys...)
	if err != nil {
		return nil, err
	}
	definitions := []*statev1.FlagDefinition{splitDefinition(current, nil)}
	for i, rec := range records {
		if c := new(statev1.FlagChangeRecord); proto.Unmarshal(rec.Value, c) == nil && c.Number == changes[i].Number {
			changes[i], definitions = c, append(definitions, c.Before, c.After)
		}
	}
	lists := map[[sha256.Size]byte][]byte{} // hashed again, so corrupt lists are never restored
	for _, d := range definitions {
		lists[sha256.Sum256(d.GetLists())] = append([]byte{}, d.GetLists()...)
	}
	for _, d := range definitions {
		if len(d.GetListsSha256()) == sha256.Size {
			d.Lists = lists[[sha256.Size]byte(d.ListsSha256)]
		}
	}
	return changes, nil
}

// latestInfo returns the newest FlagInfo in the result of changes, or nil.
func latestInfo(changes []*statev1.FlagChangeRecord) *donav1.FlagInfo {
	for _, c := range changes {
		if d := cmp.Or(c.After, c.Before); d != nil {
			return d.Info
		}
	}
	return nil
}

// splitDefinition converts a rule, without its version, to the stored form. It returns nil for nil.
func splitDefinition(rule *donav1.FlagRule, info *donav1.FlagInfo) *statev1.FlagDefinition {
	if rule == nil {
		return nil
	}
	scalars, lists := new(donav1.FlagRule), new(donav1.FlagRule)
	for field, value := range rule.ProtoReflect().Range {
		part := scalars
		if field.Cardinality() == protoreflect.Repeated {
			part = lists
		}
		part.ProtoReflect().Set(field, value)
	}
	scalars.Version = 0
	encoded, _ := proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte{}, lists) // the flag's own record encodes the same fields
	sum := sha256.Sum256(encoded)
	return &statev1.FlagDefinition{Scalars: scalars, Info: info, Lists: encoded, ListsSha256: sum[:]}
}

// JoinDefinition reverses splitDefinition. It returns nil if the definition is nil or its lists were not kept.
func JoinDefinition(d *statev1.FlagDefinition) *donav1.FlagRule {
	rule := new(donav1.FlagRule)
	if d.GetLists() == nil || d.Scalars == nil || proto.Unmarshal(d.Lists, rule) != nil {
		return nil
	}
	proto.Merge(rule, d.Scalars)
	return rule
}
