// Package rules keeps each host's copy of the rules that limit what callers may reach: regions,
// residency policies, sharing lists, plaintext settings, the primaries of TCP services, ingress
// rules, server-only and disabled flags, quarantines and revocations. When the store loses a change of
// one, by a failover, a restore or an adoption, the hosts write it back before they read anything else.
//
// Beside each record with rules, the store has a stamp: the rules' values, and when each last
// changed. The later change wins, whether it tightens, loosens or removes a rule. Package host
// runs the [Keeper]; the packages that own the records describe them with a [Kind].
package rules

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	prefix      = "rules/"
	stampPrefix = prefix + "of/"
	stampIndex  = "rules"

	// removalKept is longer than any API token is valid. A backup that is older than this can
	// bring a removed rule back.
	removalKept = 400 * 24 * time.Hour

	// Second begins the Key of a second kind for the same records. That kind has its own stamps, which
	// a host that does not know it leaves alone.
	Second = "second/"

	// RestoreReason is the reason in the audit entry of a rule that was written back.
	RestoreReason = residency.RestoreReason
)

// A Rule is one separately ordered part of a record. It is never modified.
type Rule = statev1.Rule

// A Kind describes one kind of record with rules.
type Kind struct {
	// Key is the records' key, with * for the subject if there are several, as in shared/*.
	// With two, the subject is both parts, joined by a slash.
	Key string
	// Subjects lists the subjects that may have a record. Optional.
	Subjects func(tx store.ReadTx) ([]string, error)
	// Numerous says that the records are too many to read regularly. They are listed once per start.
	Numerous bool

	// Read returns the rules in a record, or store.ErrDamaged. It sets ChangedMs if the record has
	// that time, which orders the rules that have no stamp.
	Read func(record store.Record) ([]*Rule, error)
	// Permanent says that no operation deletes such a record, so a missing one was lost.
	Permanent bool
	// Hides says that the rule hides a record whose content is not kept. It waits for a missing
	// record, and its removal is not restored, because the content may have changed before that.
	Hides bool
	// Deleted returns the rule that a deletion of the record leaves, or nil. It requires Hides. Optional.
	Deleted func(subject string) *Rule
	// Revokes says that the rule applies even after a return to a release that keeps no copy.
	Revokes bool
	// Unrestricts reports whether a change drops a restriction by omitting it. Optional.
	Unrestricts func(old, next *Rule) bool
	// Rank returns a number that orders a rule's values regardless of their times, or 0. Optional.
	Rank func(*Rule) uint64
	// Distrust withdraws what a loss of data may have made harmful, if no copy survived. Optional.
	Distrust func(tx store.Tx, subject string, loss time.Time) error
	// Advise returns what an admin must check in a recovered store, or "". Optional.
	Advise func(tx store.ReadTx, subject string) (string, error)

	// Lifetime is set instead of Read for a token, whose only rule is that it stays deleted. It
	// returns zero times for a corrupt record.
	Lifetime func(record store.Record) (created, expires time.Time)
	// Index lists the tokens.
	Index string

	// Restore writes rules to the subject's record, and audits that. It writes the record even if
	// it then fails, for example on a corrupt audit chain.
	Restore func(tx store.Tx, actor, subject string, rules []*Rule) error
	// Describe states a rule, as in "pay is shared with orders".
	Describe func(subject string, rule *Rule) string
}

// Kinds are all kinds of record with rules.
type Kinds []Kind

// of returns nil for a record without rules. It runs for every write.
func (kinds Kinds) of(key string) (kind *Kind, subject string) {
	for i := range kinds {
		if key == "" || key[0] != kinds[i].Key[0] {
			continue
		}
		if subject, ok := match(kinds[i].Key, key); ok {
			return &kinds[i], subject
		}
	}
	return nil, ""
}

// match allocates only for a key that matches.
func match(pattern, key string) (subject string, ok bool) {
	before, after, several := strings.Cut(pattern, "*")
	rest, hasPrefix := strings.CutPrefix(key, before)
	if !several || !hasPrefix {
		return "", key == pattern
	}
	subject, _, _ = strings.Cut(rest, "/")
	more, ok := match(after, rest[len(subject):])
	if more != "" && ok {
		return subject + "/" + more, subject != ""
	}
	return subject, ok && subject != ""
}

func (k *Kind) key(subject string) string {
	key := k.Key
	for part := range strings.SplitSeq(subject, "/") {
		key = strings.Replace(key, "*", part, 1)
	}
	return key
}

func (kinds Kinds) describe(key string, rule *Rule) string {
	kind, subject := kinds.of(key)
	if kind == nil {
		return key
	}
	return kind.Describe(subject, rule)
}

func (k *Kind) read(record store.Record) ([]*Rule, error) {
	if !record.Exists() {
		return nil, nil
	}
	return k.Read(record)
}

// inForce returns the rules that a record enforces, with their times. A value that differs from
// its stamp was written by a host that keeps no copy, and so is later than the stamp.
func (k *Kind) inForce(record store.Record, stamp []*Rule) (rules []*Rule, err error) {
	switch {
	case k.Lifetime != nil && record.Exists(), k.Permanent && !record.Exists():
		return nil, nil
	case k.Lifetime != nil, k.Hides && !record.Exists():
		return stamp, nil
	}
	found, err := k.read(record)
	if err != nil {
		return nil, err
	}
	for _, name := range names(found, stamp) {
		rule, stamped := find(found, name), find(stamp, name)
		if stamped == nil || !sameValue(rule, stamped) {
			stamped = newRule(name, rule.GetValue(), max(stamped.GetChangedMs()+1, rule.GetChangedMs()))
		}
		rules = append(rules, stamped)
	}
	return rules, nil
}

// A comparison is the result of comparing one record with a copy.
type comparison struct {
	key   string
	rules []*Rule // the newest of both
	lost  []*Rule // those that the record does not enforce
	found []*Rule // those that it does enforce
	stale bool    // the stamp is not equal to rules
}

// compare leaves a corrupt record as it is, because its readers fail closed.
func (kinds Kinds) compare(tx store.ReadTx, key string, copied []*Rule) (c comparison, err error) {
	c.key = key
	kind, _ := kinds.of(key)
	if kind == nil { // of a later release
		return c, nil
	}
	record, stamp, err := load(tx, key)
	if err != nil {
		return c, err
	}
	stored, err := kind.inForce(record, stamp)
	if err != nil {
		c.rules = stamp
		return c, corruption.Ignore(err)
	}
	c.found = stored
	stored, copied = kind.retime(stored, stamp, copied)
	copied = newest(stamp, copied)
	isGone := (kind.Lifetime != nil || kind.Hides) && !record.Exists()
	for _, name := range names(stored, copied) {
		rule, known := find(stored, name), find(copied, name)
		order := cmp.Compare(known.GetChangedMs(), rule.GetChangedMs())
		// Without a stamp, the rule's time is only a lower bound that an earlier backup can share.
		if order > 0 || order == 0 && rule != find(stamp, name) {
			switch {
			case sameValue(rule, known), isGone:
			case kind.Hides && len(known.Value) == 0:
				known = newRule(name, rule.Value, known.ChangedMs+1)
			default:
				c.lost = append(c.lost, known)
			}
			rule = known
		}
		c.rules = append(c.rules, rule)
	}
	c.rules = unexpired(c.rules)
	c.stale = !equal(c.rules, stamp)
	return c, nil
}

// retime makes a rule with a higher rank the later one. A stored rule needs a stamp for that, because
// a registration may have written it to a store that had lost data.
func (k *Kind) retime(stored, stamp, copied []*Rule) (_, _ []*Rule) {
	if k.Rank == nil {
		return stored, copied
	}
	for _, known := range copied {
		rule := find(stored, known.Name)
		if rule == nil || k.Rank(rule) == 0 || k.Rank(known) == 0 {
			continue
		}
		switch order := cmp.Compare(k.Rank(known), k.Rank(rule)); {
		case order > 0 && known.ChangedMs <= rule.ChangedMs:
			copied = newest([]*Rule{newRule(known.Name, known.Value, rule.ChangedMs+1)}, copied)
		case order < 0 && known.ChangedMs >= rule.ChangedMs && rule == find(stamp, rule.Name):
			stored = newest([]*Rule{newRule(rule.Name, rule.Value, known.ChangedMs+1)}, stored)
		}
	}
	return stored, copied
}

func recordKey(key string) string { return strings.TrimPrefix(key, Second) }

// withSecond adds the keys of the second kinds.
func (kinds Kinds) withSecond(keys []string) []string {
	for _, key := range keys {
		if kind, _ := kinds.of(Second + key); kind != nil {
			keys = append(keys, Second+key)
		}
	}
	return keys
}

// load returns a record and its stamp.
func load(tx store.ReadTx, key string) (store.Record, []*Rule, error) {
	records, err := tx.GetMany(recordKey(key), stampPrefix+key)
	if err != nil {
		return store.Record{}, nil, err
	}
	return records[0], parseStamp(key, records[1]), nil
}

// parseStamp treats a corrupt stamp as none.
func parseStamp(key string, record store.Record) []*Rule {
	var stamp statev1.RuleSet
	if proto.Unmarshal(record.Value, &stamp) != nil || stamp.Key != key {
		return nil
	}
	return stamp.Rules
}

func saveStamp(tx store.Tx, key string, rules []*Rule) error {
	if len(rules) == 0 {
		return cmp.Or(tx.Delete(stampPrefix+key), tx.IndexDelete(stampIndex, key))
	}
	return cmp.Or(store.Save(tx, stampPrefix+key, &statev1.RuleSet{Key: key, Rules: rules}), tx.IndexPut(stampIndex, key, score(rules)))
}

// score changes with each change of a rule, so one scan finds the records that differ from a copy.
func score(rules []*Rule) (sum uint64) {
	for _, rule := range rules {
		sum += uint64(rule.ChangedMs)
	}
	return sum & store.MaxScore
}

func newRule(name string, value []byte, changedMS int64) *Rule {
	rule := &Rule{Name: name, Value: value, ChangedMs: changedMS}
	if len(value) == 0 {
		rule.ExpiresMs = changedMS + removalKept.Milliseconds()
	}
	return rule
}

// newest merges two lists, and prefers the first one's rule if the times are equal.
func newest(a, b []*Rule) (rules []*Rule) {
	for _, name := range names(a, b) {
		rule, other := find(a, name), find(b, name)
		if rule == nil || other.GetChangedMs() > rule.ChangedMs {
			rule = other
		}
		rules = append(rules, rule)
	}
	return unexpired(rules)
}

func unexpired(rules []*Rule) []*Rule {
	now := time.Now().UnixMilli()
	return slices.DeleteFunc(rules, func(r *Rule) bool { return r.ExpiresMs != 0 && r.ExpiresMs < now })
}

func names(a, b []*Rule) (all []string) {
	for _, rule := range slices.Concat(a, b) {
		all = append(all, rule.Name)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func find(rules []*Rule, name string) *Rule {
	for _, rule := range rules {
		if rule.Name == name {
			return rule
		}
	}
	return nil
}

func sameValue(a, b *Rule) bool { return bytes.Equal(a.GetValue(), b.GetValue()) }

func equal(a, b []*Rule) bool {
	return slices.EqualFunc(a, b, func(x, y *Rule) bool { return x.Name == y.Name && x.ChangedMs == y.ChangedMs && sameValue(x, y) })
}
