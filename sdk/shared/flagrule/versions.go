package flagrule

import (
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/semver"
)

func comparesVersions(op donav1.Condition_Operator) bool {
	return strings.HasPrefix(op.String(), "OPERATOR_SEMVER_")
}

func hasFourPartVersion(f *donav1.FlagRule) bool {
	conditions := slices.Clone(f.GetPrerequisites())
	for _, t := range f.GetTargeting() {
		conditions = append(conditions, Conditions(t)...)
	}
	return slices.ContainsFunc(conditions, func(c *donav1.Condition) bool {
		return comparesVersions(c.GetOperator()) && slices.ContainsFunc(c.Values, func(v string) bool {
			_, parts := semver.ParseLoose(v)
			return parts == 4
		})
	})
}
