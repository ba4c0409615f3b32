package service

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/flaghistory"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Limits of a FlagInfo, in bytes.
const (
	maxDescriptionLen = 1024
	maxOwnerLen       = 256
)

// CheckFlag validates a SetFlag request without reading the store.
func CheckFlag(req *donav1.SetFlagRequest) error {
	rule := req.GetRule()
	if rule == nil {
		return refusal.Field("rule", "is required and must name the service and the flag")
	}
	if err := refusal.Check("rule.service", limits.Service(rule.Service)); err != nil {
		return err
	}
	if err := refusal.Check("rule.flag", limits.Name(strings.TrimPrefix(rule.Flag, flagrule.SegmentPrefix))); err != nil {
		return err
	}
	if err := refusal.Check("reason", limits.Text(req.Reason, limits.ReasonLen)); err != nil || req.Delete {
		return err
	}
	if err := checkFlagInfo(req.Info); err != nil {
		return err
	}
	if flagrule.IsSegment(rule) && req.Info.GetServerOnly() {
		return refusal.Field("info.server_only", "applies only to flags; browsers never receive segments")
	}
	if !flagrule.IsSegment(rule) && strings.HasPrefix(rule.Flag, flagrule.SegmentPrefix) {
		return refusal.Field("rule.type", "must be SEGMENT if the key starts with %q", flagrule.SegmentPrefix)
	}
	if rule.RolloutPercent > 100 {
		return refusal.Field("rule.rollout_percent", "must be between 0 and 100, got %d", rule.RolloutPercent)
	}
	if most := min(99, 100*(100-rule.RolloutPercent)); rule.RolloutFraction > most {
		return refusal.Field("rule.rollout_fraction", "must be at most %d, got %d", most, rule.RolloutFraction)
	}
	if rule.RolloutVariant != "" || rule.RolloutPercent+rule.RolloutFraction > 0 {
		if err := refusal.Check("rule.rollout_variant", limits.Name(rule.RolloutVariant)); err != nil {
			return err
		}
	}
	if err := checkHashVersion(rule); err != nil {
		return err
	}
	return checkRules(rule)
}

func checkFlagInfo(info *donav1.FlagInfo) error {
	description := strings.ReplaceAll(info.GetDescription(), "\n", " ")
	return cmp.Or(refusal.Check("info.description", limits.Text(description, maxDescriptionLen)),
		refusal.Check("info.owner", limits.Text(info.GetOwner(), maxOwnerLen)))
}

// SetFlag sets or deletes a flag. The same rule again changes nothing and
// writes no entry, except that it turns a flag that a service file disabled into
// a kill switch if the request has no FlagInfo. Refusals: Invalid, NotFound (delete), Precondition
// (expected_version is not current, another type, invalid references), Exhausted (limits).
func (p *Plane) SetFlag(ctx context.Context, actor string, req *donav1.SetFlagRequest) error {
	if err := CheckFlag(req); err != nil {
		return err
	}
	req = proto.CloneOf(req)
	rule := req.Rule
	flagrule.Mark(rule)
	rule.Version = 0                 // set when the flag is read
	if req.Delete || rule.Disabled { // a kill switch
		ctx = replication.Urgent(ctx)
	}
	return p.Transact(ctx, store.Hard, func(tx store.Tx, p *Plane) error {
		var old statev1.FlagState
		version, _, err := loadOld(tx, flagKey(rule.Service, rule.Flag), &old)
		if err != nil {
			return err
		}
		if req.Delete && version == 0 {
			return errNoFlag(rule.Service, rule.Flag)
		}
		if err := checkFlagVersion(rule.Flag, req.ExpectedVersion, version); err != nil {
			return err
		}
		write := &donav1.SetFlagRequest{
			Rule: rule, Info: req.Info, Delete: req.Delete, Reason: req.Reason, DisabledByFile: req.DisabledByFile || old.DisabledByFile,
		}
		disablesAgain := req.Info == nil && !req.DisabledByFile && proto.Equal(old.Rule, rule)
		switch {
		case req.Delete:
			err = checkUnreferenced(tx, rule.Service, rule.Flag)
		case disablesAgain && old.DisabledByFile:
			write.DisabledByFile = false
		case proto.Equal(old.Rule, rule) && sameInfo(old.Info, cmp.Or(req.Info, old.Info)):
			return nil
		default:
			err = checkUpdate(tx, old.Rule, rule)
		}
		if err != nil {
			return err
		}
		return p.writeFlags(tx, actor, "", write)
	})
}

func sameInfo(a, b *donav1.FlagInfo) bool {
	return proto.Size(a)+proto.Size(b) == 0 || proto.Equal(a, b)
}

func errNoFlag(service, key string) error {
	if name, segment := strings.CutPrefix(key, flagrule.SegmentPrefix); segment {
		return refusal.New(refusal.NotFound, "service %s has no segment %s", service, limits.Quote(name))
	}
	return refusal.New(refusal.NotFound, "service %s has no flag %s", service, limits.Quote(key))
}

func checkFlagVersion(key string, expected, version uint64) error {
	if expected == 0 || expected == version {
		return nil
	}
	return &refusal.Error{Kind: refusal.Precondition, Field: "expected_version", Text: fmt.Sprintf(
		"is %d: flag %s is at version %d now; read it again", expected, limits.Quote(key), version)}
}

// A FlagEdit describes one change of a flag or segment.
type FlagEdit struct {
	Action        string // create, update, delete or revert
	Reason        string
	Before, After *donav1.FlagRule // read-only; nil if the flag does not exist. Before has only the names if it was corrupt.
}

// A FlagObserver is called once by each transaction that changes a service's flags or
// segments, after the writes.
type FlagObserver interface {
	FlagsChanged(tx store.Tx, service, actor string, edits []FlagEdit) error
}

// writeFlags is the only writer of flags. The requests are for one service. If action
// is empty, it is derived from each change.
func (p *Plane) writeFlags(tx store.Tx, actor, action string, requests ...*donav1.SetFlagRequest) error {
	service := requests[0].Rule.Service
	keys := make([]string, len(requests))
	for i, req := range requests {
		keys[i] = flagKey(service, req.Rule.Flag)
	}
	_, fetchErr := tx.GetMany(keys...)
	history, err := flaghistory.Open(tx, service)
	if err := cmp.Or(fetchErr, err); err != nil {
		return err
	}
	var edits []FlagEdit
	for i, req := range requests {
		old, key := new(statev1.FlagState), req.Rule.Flag
		version, corrupt, err := loadOld(tx, keys[i], old)
		if err == nil && corrupt { // repairing a flag must not show it to browsers
			var changes []*statev1.FlagChangeRecord
			changes, err = history.Changes(tx, key, nil)
			old.Info = flaghistory.LatestInfo(changes)
		}
		if err != nil {
			return err
		}
		next := &statev1.FlagState{
			Rule: req.Rule, Info: cmp.Or(req.Info, old.Info), ChangedMs: tx.Now().UnixMilli(), LastChange: max(old.LastChange, history.Latest(key)) + 1,
			DisabledByFile: req.Rule.Disabled && req.DisabledByFile,
		}
		sameDefinition := !req.Delete && proto.Equal(old.Rule, next.Rule) && sameInfo(old.Info, next.Info)
		if sameDefinition && old.DisabledByFile { // it becomes a kill switch, which leaves nothing to revert
			next.ChangedMs, next.LastChange = old.ChangedMs, old.LastChange
			if err := p.putFlag(tx, actor, old, next, corrupt); err != nil {
				return err
			}
			continue
		}
		edit, write := FlagEdit{Action: cmp.Or(action, "update"), Reason: req.Reason, Before: old.Rule, After: req.Rule}, p.putFlag
		if corrupt {
			edit.Before = &donav1.FlagRule{Service: service, Flag: key}
		}
		if req.Delete {
			edit.Action, edit.After, write = "delete", nil, p.deleteFlag
		} else if version == 0 {
			edit.Action = cmp.Or(action, "create")
		}
		if err := write(tx, actor, old, next, corrupt); err != nil {
			return err
		}
		if err := history.Add(tx, key, !p.briefHistory, &statev1.FlagChangeRecord{
			Number: next.LastChange, UnixMs: next.ChangedMs, Actor: actor, Reason: req.Reason, Action: edit.Action,
			Before: flaghistory.Split(old.Rule, old.Info), After: flaghistory.Split(edit.After, next.Info),
		}); err != nil {
			return err
		}
		edits = append(edits, edit)
	}
	if err := history.Trim(tx); err != nil || p.FlagObserver == nil || len(edits) == 0 {
		return err
	}
	return p.FlagObserver.FlagsChanged(tx, service, actor, edits)
}

func (p *Plane) putFlag(tx store.Tx, actor string, old, next *statev1.FlagState, damaged bool) error {
	rule := next.Rule
	if err := store.Save(tx, flagKey(rule.Service, rule.Flag), next); err != nil {
		return err
	}
	if err := tx.IndexPut(flagIndex(rule.Service), rule.Flag, 0); err != nil {
		return err
	}
	c := change{configured: true, recount: damaged, bytes: flagBytes(rule)}
	if old.Rule != nil || damaged {
		c.bytes -= flagBytes(old.Rule)
		c.urgent = switchesOff(old.Rule, rule)
	} else {
		c.flags = 1
	}
	if err := p.touch(tx, rule.Service, c); err != nil {
		return err
	}
	detail := flagDetail(rule)
	if next.Info.GetServerOnly() {
		detail["server_only"] = "true"
	}
	return p.audit.Append(tx, rule.Service, audit.Entry{Kind: "flag.set", Actor: actor, Detail: detail})
}

// switchesOff reports whether an update is a kill switch: it disables the flag, or
// removes its percentage or all of its targeting rules. Any change to an extended flag
// can be one, through a default, a prerequisite or a negation.
func switchesOff(old, next *donav1.FlagRule) bool {
	return next.Disabled || old.GetExtended() || next.Extended ||
		old.GetRolloutPercent()+old.GetRolloutFraction() > 0 && next.RolloutPercent+next.RolloutFraction == 0 ||
		len(old.GetTargeting()) > 0 && len(next.Targeting) == 0
}

func (p *Plane) deleteFlag(tx store.Tx, actor string, old, next *statev1.FlagState, damaged bool) error {
	rule := next.Rule
	if err := tx.Delete(flagKey(rule.Service, rule.Flag)); err != nil {
		return err
	}
	if err := tx.IndexDelete(flagIndex(rule.Service), rule.Flag); err != nil {
		return err
	}
	if err := forgetExposures(tx, rule.Service, rule.Flag); err != nil {
		return err
	}
	if err := p.touch(tx, rule.Service, change{urgent: true, flags: -1, bytes: -flagBytes(old.Rule), recount: damaged}); err != nil {
		return err
	}
	return p.audit.Append(tx, rule.Service, audit.Entry{Kind: "flag.delete", Actor: actor, Detail: map[string]string{"flag": rule.Flag}})
}

// flagBytes is what a stored rule, which has no version, adds to the snapshot.
func flagBytes(rule *donav1.FlagRule) int { return elementBytes(proto.Size(rule) + maxVersionBytes) }

func flagDetail(rule *donav1.FlagRule) map[string]string {
	d := map[string]string{
		"flag":            rule.Flag,
		"rollout_percent": strconv.FormatFloat(float64(100*rule.RolloutPercent+rule.RolloutFraction)/100, 'f', -1, 64),
		"rollout_variant": rule.RolloutVariant,
	}
	if rule.Disabled {
		d["disabled"] = "true"
	}
	if len(rule.Targeting) > 0 {
		// The values may be names of people: the log holds their hash.
		h := sha256.New()
		for _, t := range rule.Targeting {
			b, _ := proto.MarshalOptions{Deterministic: true}.Marshal(t)
			fmt.Fprintf(h, "%d\n%s", len(b), b)
		}
		d["rules"] = strconv.Itoa(len(rule.Targeting))
		d["rules_sha256"] = fmt.Sprintf("%x", h.Sum(nil))
	}
	if rule.Extended {
		b, _ := proto.MarshalOptions{Deterministic: true}.Marshal(rule)
		d["type"], d["definition_sha256"] = flagrule.TypeName(rule.Type), fmt.Sprintf("%x", sha256.Sum256(b))
	}
	if rule.DefaultVariant != "" {
		d["default_variant"] = rule.DefaultVariant
	}
	return d
}

// decodeFlag reads a flag's record and sets the rule's version.
func decodeFlag(key string, rec store.Record, into *item[*donav1.FlagRule]) (keep bool, err error) {
	into.state = new(statev1.FlagState)
	if err := parse(key, rec.Value, into.state); err != nil {
		return false, err
	}
	into.message = into.state.Rule
	into.message.Version = rec.Version
	return true, nil
}

// ServerOnly reports whether a flag is hidden from the tokens that browsers use.
func (s *Snapshot) ServerOnly(flag string) bool {
	at, found := slices.BinarySearchFunc(s.flags, flag, func(f *item[*donav1.FlagRule], flag string) int { return strings.Compare(f.id, flag) })
	return found && s.flags[at].state.Info.GetServerOnly()
}
