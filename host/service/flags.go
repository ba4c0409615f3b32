package service

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

// CheckFlag says what is wrong with a SetFlag request by itself.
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
	if req.Delete {
		return nil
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

// SetFlag sets or deletes a flag. The same rule again changes nothing and
// writes no entry. Refusals: Invalid, NotFound (delete), Precondition
// (expected_version is not current, another type, invalid references), Exhausted (limits).
func (p *Plane) SetFlag(ctx context.Context, actor string, req *donav1.SetFlagRequest) error {
	if err := CheckFlag(req); err != nil {
		return err
	}
	rule := proto.Clone(req.Rule).(*donav1.FlagRule)
	flagrule.Mark(rule)
	rule.Version = 0                 // the host's to say
	if req.Delete || rule.Disabled { // a kill switch
		ctx = store.WithPriority(ctx, store.Critical)
	}
	return p.store.Update(ctx, store.Hard, func(tx store.Tx) error {
		key := flagKey(rule.Service, rule.Flag)
		var old statev1.FlagState
		version, damaged, err := loadOld(tx, key, &old)
		if err != nil {
			return err
		}
		if name, segment := strings.CutPrefix(rule.Flag, flagrule.SegmentPrefix); segment && req.Delete && version == 0 {
			return refusal.New(refusal.NotFound, "service %s has no segment %s", rule.Service, limits.Quote(name))
		}
		if req.Delete && version == 0 {
			return refusal.New(refusal.NotFound, "service %s has no flag %s", rule.Service, limits.Quote(rule.Flag))
		}
		if req.ExpectedVersion != 0 && req.ExpectedVersion != version {
			return &refusal.Error{Kind: refusal.Precondition, Field: "expected_version", Text: fmt.Sprintf(
				"is %d: flag %s is at version %d now; read it again", req.ExpectedVersion, limits.Quote(rule.Flag), version)}
		}
		if req.Delete {
			if err := checkUnreferenced(tx, rule.Service, rule.Flag); err != nil {
				return err
			}
			return p.deleteFlag(tx, actor, rule, &old, damaged)
		}
		if version != 0 && !damaged && proto.Equal(old.Rule, rule) {
			return nil
		}
		if err := checkUpdate(tx, old.Rule, rule); err != nil {
			return err
		}
		return p.putFlag(tx, actor, rule, &old, damaged)
	})
}

func (p *Plane) putFlag(tx store.Tx, actor string, rule *donav1.FlagRule, old *statev1.FlagState, damaged bool) error {
	if err := store.Save(tx, flagKey(rule.Service, rule.Flag), &statev1.FlagState{Rule: rule}); err != nil {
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
	return p.audit.Append(tx, rule.Service, audit.Entry{Kind: "flag.set", Actor: actor, Detail: flagDetail(rule)})
}

// switchesOff reports whether an update is a kill switch: it disables the flag, or
// removes its percentage or all of its targeting rules. Any change to an extended flag
// can be one, through a default, a prerequisite or a negation.
func switchesOff(old, next *donav1.FlagRule) bool {
	return next.Disabled || old.GetExtended() || next.Extended ||
		old.GetRolloutPercent()+old.GetRolloutFraction() > 0 && next.RolloutPercent+next.RolloutFraction == 0 ||
		len(old.GetTargeting()) > 0 && len(next.Targeting) == 0
}

func (p *Plane) deleteFlag(tx store.Tx, actor string, rule *donav1.FlagRule, old *statev1.FlagState, damaged bool) error {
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

// decodeFlag reads a rule and says of which version it is.
func decodeFlag(key string, rec store.Record) (rule *donav1.FlagRule, shown bool, err error) {
	var f statev1.FlagState
	if err := parse(key, rec.Value, &f); err != nil {
		return nil, false, err
	}
	f.Rule.Version = rec.Version
	return f.Rule, true, nil
}
