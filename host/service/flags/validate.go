package flags

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/match"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Limits of a FlagInfo, in bytes.
const (
	maxDescriptionLen = 1024
	maxOwnerLen       = 256
)

// Check validates a SetFlag request without reading the store.
func Check(req *donav1.SetFlagRequest) error {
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

// checkHashVersion also catches a client that read an extended flag and lost the fields
// that it does not know. Storing the remainder could select more requests than intended.
func checkHashVersion(rule *donav1.FlagRule) error {
	switch v := rule.HashVersion; {
	case v > flagrule.ExtendedHashVersion:
		return refusal.Field("rule.hash_version", "must be 0 or 1 (dona-bucket-v1), or 2 in an extended flag, got %d", v)
	case v == flagrule.ExtendedHashVersion && !rule.Extended && !flagrule.Extended(rule):
		return refusal.Field("rule.hash_version", "must be 0 or 1 in a flag without extended fields, got 2; if your client dropped them when it read the flag, upgrade it")
	}
	return nil
}

// checkRules validates names and then compiles the flag as a client would.
func checkRules(rule *donav1.FlagRule) error {
	err := checkConditionNames("rule.prerequisites", rule.Prerequisites)
	for i, v := range rule.Values {
		err = cmp.Or(err, refusal.Check(fmt.Sprintf("rule.values[%d].variant", i), limits.Name(v.GetVariant())))
	}
	for i, t := range rule.Targeting {
		at := fmt.Sprintf("rule.targeting[%d].", i)
		err = cmp.Or(err, checkAttributeNames(at, t.GetAttribute(), t.GetBucketing()), checkConditionNames(at+"conditions", t.GetConditions()))
		if len(t.GetSplit()) == 0 && !flagrule.IsSegment(rule) {
			err = cmp.Or(err, refusal.Check(at+"variant", limits.Name(t.GetVariant())))
		}
		for j, share := range t.GetSplit() {
			err = cmp.Or(err, refusal.Check(fmt.Sprintf("%ssplit[%d].variant", at, j), limits.Name(share.GetVariant())))
		}
	}
	var wrong *match.Error
	if err == nil && errors.As(decide.CheckRules(rule), &wrong) {
		return refusal.Field("rule."+wrong.Field, "%s", wrong.Text)
	}
	return err
}

func checkConditionNames(field string, conditions []*donav1.Condition) (err error) {
	for i, c := range conditions {
		at := fmt.Sprintf("%s[%d].", field, i)
		err = cmp.Or(err, checkAttributeNames(at, c.GetAttribute(), c.GetBucketing()),
			refusal.Check(at+"segment", limits.OptionalName(c.GetSegment())), refusal.Check(at+"flag", limits.OptionalName(c.GetFlag())))
		if c.GetFlag() != "" {
			for _, variant := range c.Values {
				err = cmp.Or(err, refusal.Check(at+"values", limits.Name(variant)))
			}
		}
	}
	return err
}

func checkAttributeNames(at, attribute string, b *donav1.Bucketing) error {
	return cmp.Or(refusal.Check(at+"attribute", limits.Text(attribute, limits.AttributeLen)),
		refusal.Check(at+"bucketing.attribute", limits.Text(b.GetAttribute(), limits.AttributeLen)),
		refusal.Check(at+"bucketing.salt", limits.Text(b.GetSalt(), limits.AttributeLen)))
}

// checkUpdate validates a flag against its previous definition, which may be nil, and
// against the service's other flags.
func checkUpdate(tx store.ReadTx, old, next *donav1.FlagRule) error {
	if old != nil && old.Type != next.Type {
		return refusal.New(refusal.Precondition, "flag %s is a %s flag and cannot become a %s flag; delete it first",
			next.Flag, flagrule.TypeName(old.Type), flagrule.TypeName(next.Type))
	}
	if old != nil && next.Disabled { // nothing may block the kill switch
		disabled := proto.CloneOf(old)
		if disabled.Disabled = true; proto.Equal(disabled, next) {
			return nil
		}
	}
	refers := slices.ContainsFunc(flagrule.AllConditions(next), func(c *donav1.Condition) bool { return flagrule.Reference(c) != "" })
	sameVariant := func(a, b *donav1.FlagValue) bool { return a.Variant == b.Variant }
	if !refers && (old == nil || slices.EqualFunc(old.Values, next.Values, sameVariant)) {
		return nil
	}
	flags, err := Rules(tx, next.Service)
	if err != nil {
		return err
	}
	before, after := flagrule.NewGraph(flags), flagrule.NewGraph(append(flags, next))
	err = after.Check(next.Flag)
	for _, f := range flags {
		if err == nil && before.Check(f.Flag) == nil { // a flag that is already invalid blocks nothing
			err = after.Check(f.Flag)
		}
	}
	if err != nil {
		return refusal.New(refusal.Precondition, "the change would leave invalid references: %v", err)
	}
	return nil
}

// checkUnreferenced rejects the deletion of a flag or segment that another depends on.
func checkUnreferenced(tx store.ReadTx, service, key string) error {
	flags, err := Rules(tx, service)
	for _, f := range flags {
		if slices.ContainsFunc(flagrule.AllConditions(f), func(c *donav1.Condition) bool { return flagrule.Reference(c) == key }) {
			return refusal.New(refusal.Precondition, "%s depends on %s; remove that condition first", flagrule.Describe(f.Flag), flagrule.Describe(key))
		}
	}
	return err
}
