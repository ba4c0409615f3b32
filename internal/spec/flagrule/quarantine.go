package flagrule

import (
	"fmt"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// QuarantineWarnings names the quarantined variants that a routing flag selects. f may be nil.
func QuarantineWarnings(f *donav1.FlagRule, quarantined []string) (warnings []string) {
	for _, variant := range Selects(f) {
		if Routes(f) && slices.Contains(quarantined, variant) {
			warnings = append(warnings, fmt.Sprintf("flag %s routes nobody to %s, which is quarantined", f.Flag, variant))
		}
	}
	return warnings
}
