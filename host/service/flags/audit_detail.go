package flags

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// changeDetail is the detail of a flag.set entry. It names the parts that changed, but has no
// rules and no reason, because an operator must be able to delete those with the history.
func changeDetail(action string, old, next *statev1.FlagState) map[string]string {
	detail := flagDetail(next.Rule)
	detail["action"] = action
	if next.Info.GetServerOnly() {
		detail["server_only"] = "true"
	}
	if old.Rule == nil {
		return detail
	}
	before, after := old.Rule, next.Rule
	var changed []string
	for part, same := range map[string]bool{
		"disabled":        before.Disabled == after.Disabled,
		"rollout_percent": percentOf(before) == percentOf(after),
		"rollout_variant": before.RolloutVariant == after.RolloutVariant,
		"default_variant": before.DefaultVariant == after.DefaultVariant,
		"rules":           sameMessages(before.Targeting, after.Targeting),
		"prerequisites":   sameMessages(before.Prerequisites, after.Prerequisites),
		"values":          sameMessages(before.Values, after.Values),
		"owner":           old.Info.GetOwner() == next.Info.GetOwner(),
		"description":     old.Info.GetDescription() == next.Info.GetDescription(),
		"server_only":     old.Info.GetServerOnly() == next.Info.GetServerOnly(),
	} {
		if !same {
			changed = append(changed, part)
		}
	}
	slices.Sort(changed)
	detail["changed"] = audit.Value(changed)
	if percentOf(before) != percentOf(after) {
		detail["previous_percent"] = percentOf(before)
	}
	return detail
}

func sameMessages[M proto.Message](a, b []M) bool {
	return slices.EqualFunc(a, b, func(a, b M) bool { return proto.Equal(a, b) })
}

func percentOf(rule *donav1.FlagRule) string {
	return strconv.FormatFloat(float64(100*rule.RolloutPercent+rule.RolloutFraction)/100, 'f', -1, 64)
}

func flagDetail(rule *donav1.FlagRule) map[string]string {
	d := map[string]string{
		"flag":            rule.Flag,
		"rollout_percent": percentOf(rule),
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
