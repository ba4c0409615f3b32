package residency

import (
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Unconfirmed returns the harm of a change of the regions that the admin has not confirmed, and the
// flags that would confirm it. Both are empty if the change may be applied.
func Unconfirmed(effect *donav1.RegionChange, force, releaseCallers bool) (harm, flags string) {
	var harms, missing []string
	if len(effect.ReleasedCallers) > 0 && !releaseCallers {
		harms = append(harms, "release callers")
		missing = append(missing, "--release-callers")
	}
	disrupts := len(effect.LostServices)+len(effect.LostIngresses)+len(effect.ExcludedEndpoints) > 0
	if disrupts && !force {
		harms = append(harms, "interrupt traffic")
		missing = append(missing, "--force")
	}
	return strings.Join(harms, " and "), strings.Join(missing, " and ")
}
