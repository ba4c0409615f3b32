package cliapp

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/units"
)

// OptionalBool adds a boolean flag that leaves its value nil unless it is given.
func OptionalBool(flags *pflag.FlagSet, value **bool, name, usage string) {
	flags.BoolFunc(name, usage, func(text string) error {
		on, err := strconv.ParseBool(text)
		*value = &on
		return err
	})
}

// ParseBasisPoints converts a percentage with at most two decimals to basis points.
func ParseBasisPoints(text string) (uint32, error) {
	v, err := units.Percent(text)
	points := math.Round(v * 100)
	if err != nil || !(v >= 0 && v <= 100) || math.Abs(v*100-points) > 1e-9*points {
		return 0, fmt.Errorf("must be a percentage between 0 and 100 with at most two decimals, got %s", limits.Quote(text))
	}
	return uint32(points), nil
}

// WholeUnits converts a positive duration to a count of units without rounding.
func WholeUnits(d, unit time.Duration) (uint32, error) {
	if d < unit || d%unit != 0 {
		return 0, fmt.Errorf("must be a positive multiple of %s, got %s", unit, d)
	}
	return uint32(min(d/unit, math.MaxUint32)), nil
}

// ParseSeconds converts a positive duration such as 2m to whole seconds.
func ParseSeconds(text string) (uint32, error) {
	d, err := units.Duration(text)
	if err != nil {
		return 0, fmt.Errorf("must be a value such as 30s or 2m, got %s", limits.Quote(text))
	}
	return WholeUnits(d, time.Second)
}

// CheckRegions checks the values of --region.
func CheckRegions(regions []string) error {
	if regions != nil && len(regions) == 0 { // as from an unset variable; it must not mean every region
		return Usagef("--region must not be empty")
	}
	for _, region := range regions {
		if err := limits.Name(region); err != nil {
			return Usagef("--region %v", err)
		}
	}
	return nil
}

// ParseAssignments parses the NAME=VALUE values of a repeatable flag. It returns nil if there
// are none.
func ParseAssignments(flag string, texts []string) (map[string]string, error) {
	if len(texts) == 0 {
		return nil, nil
	}
	out := map[string]string{}
	for _, text := range texts {
		name, value, found := strings.Cut(text, "=")
		if !found || name == "" {
			return nil, Usagef("%s must be NAME=VALUE, got %s", flag, limits.Quote(text))
		}
		if _, twice := out[name]; twice {
			return nil, Usagef("%s specifies %s twice", flag, limits.Quote(name))
		}
		out[name] = value
	}
	return out, nil
}

// ParseAssignment splits NAME=VALUE at the first "=". The name must be valid and the value not
// empty.
func ParseAssignment(flag, text string) (name, value string, err error) {
	name, value, ok := strings.Cut(text, "=")
	if !ok || value == "" {
		return "", "", Usagef("%s must be NAME=VALUE, got %s", flag, limits.Quote(text))
	}
	if err := limits.Name(name); err != nil {
		return "", "", Usagef("%s: the name %v", flag, err)
	}
	return name, value, nil
}
