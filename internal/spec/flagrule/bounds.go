package flagrule

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/text/semver"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A comparer orders two bounds. It returns 0 if they are equal or cannot be ordered.
type comparer func(a, b string) int

// ordering returns the key of an operator's comparer, and 1 if it has a lower bound or -1 if it has
// an upper one. The direction is 0 for other operators.
func ordering(op donav1.Condition_Operator) (scale string, direction int) {
	scale, relation, _ := strings.Cut(strings.TrimPrefix(op.String(), "OPERATOR_"), "_")
	switch {
	case op == donav1.Condition_OPERATOR_AFTER:
		return "TIME", 1
	case op == donav1.Condition_OPERATOR_BEFORE:
		return "TIME", -1
	case relation == "GT", relation == "GE":
		return scale, 1
	case relation == "LT", relation == "LE":
		return scale, -1
	}
	return scale, 0
}

var comparers = map[string]comparer{"NUM": compareNumbers, "SEMVER": compareVersions, "TIME": compareTimes}

// isStricterBound reports whether two conditions limit one attribute in the same direction, and
// narrow does so more strictly.
func isStricterBound(narrow, wide *donav1.Condition) bool {
	scale, direction := ordering(narrow.GetOperator())
	wideScale, wideDirection := ordering(wide.GetOperator())
	alike := scale == wideScale && direction == wideDirection && narrow.GetAttribute() == wide.GetAttribute()
	plain := func(c *donav1.Condition) bool { return len(c.GetValues()) == 1 && !c.GetNegate() }
	if direction == 0 || !alike {
		return false
	}
	return plain(narrow) && plain(wide) && comparers[scale](narrow.Values[0], wide.Values[0]) == direction
}

func compareNumbers(a, b string) int {
	x, errA := strconv.ParseFloat(a, 64)
	y, errB := strconv.ParseFloat(b, 64)
	if errA != nil || errB != nil {
		return 0
	}
	return cmp.Compare(x, y)
}

func compareVersions(a, b string) int {
	x, validA := semver.Parse(a)
	y, validB := semver.Parse(b)
	if !validA || !validB {
		return 0
	}
	return cmp.Compare(x.Compare(&y), 0)
}

func compareTimes(a, b string) int {
	parse := func(text string) (time.Time, error) {
		if len(text) == len(time.DateOnly) {
			return time.Parse(time.DateOnly, text)
		}
		return time.Parse(time.RFC3339, text)
	}
	x, errA := parse(a)
	y, errB := parse(b)
	if errA != nil || errB != nil {
		return 0
	}
	return x.Compare(y)
}
