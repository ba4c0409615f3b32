package cli

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/sdk/shared/units"
)

// parseShare converts a percentage with at most two decimals to basis points.
func parseShare(text string) (uint32, error) {
	v, err := units.Percent(text)
	points := math.Round(v * 100)
	if err != nil || !(v >= 0 && v <= 100) || math.Abs(v*100-points) > 1e-9*points {
		return 0, fmt.Errorf("must be a percentage between 0 and 100 with at most two decimals, got %s", limits.Quote(text))
	}
	return uint32(points), nil
}

// wholeUnits converts a positive duration to a count of units without rounding.
func wholeUnits(d, unit time.Duration) (uint32, error) {
	if d < unit || d%unit != 0 {
		return 0, fmt.Errorf("must be a positive multiple of %s, got %s", unit, d)
	}
	return uint32(min(d/unit, math.MaxUint32)), nil
}

func parseSeconds(text string) (uint32, error) {
	d, err := units.Duration(text)
	if err != nil {
		return 0, fmt.Errorf("must be a value such as 30s or 2m, got %s", limits.Quote(text))
	}
	return wholeUnits(d, time.Second)
}

func parseCount(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("must be a non-negative integer, got %s", limits.Quote(text))
	}
	return uint32(n), nil
}
