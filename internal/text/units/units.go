// Package units parses the durations, sizes, percentages, booleans and dates in the files,
// flags and environment variables of all programs. Callers check ranges. An error follows the
// name of the setting and does not quote the input.
package units

import (
	"errors"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

var (
	errDuration = errors.New("must be a duration with a unit, such as 500ms, 30s, 5m or 1d")
	errSize     = errors.New("must be a size such as 512MiB, 512Mi or 2GB")

	quantity = regexp.MustCompile(`^(\d{1,20}(?:\.\d{1,20})?|\.\d{1,20})\p{Zs}*(\pL*)\p{Zs}*`)
)

// Duration accepts Go durations, days (24 hours) and weeks, with short or spelled-out
// units: 1h30m, 1.5d, "2 weeks". Only 0 needs no unit.
func Duration(s string) (time.Duration, error) {
	s = textfile.Trim(s)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	for total := int64(0); ; {
		m := quantity.FindStringSubmatch(s)
		if m == nil || m[2] == "M" { // months or minutes
			return 0, errDuration
		}
		n, ok := scale(m[1], int64(durationUnit(m[2])))
		if total += n; !ok || total < 0 {
			return 0, errDuration
		}
		if s = s[len(m[0]):]; s == "" {
			return time.Duration(total), nil
		}
	}
}

func durationUnit(name string) time.Duration {
	switch strings.ToLower(name) {
	case "ns":
		return time.Nanosecond
	case "us", "µs", "μs":
		return time.Microsecond
	case "ms", "msec", "millisecond", "milliseconds":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return 24 * time.Hour
	case "w", "week", "weeks":
		return 7 * 24 * time.Hour
	}
	return 0
}

var sizeUnits = map[string]int64{
	"": 1, "k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12, "ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
}

// Size returns a number of bytes. K, M, G and T are powers of 1000, and Ki, Mi, Gi and
// Ti are powers of 1024. Letter case and a final B make no difference.
func Size(s string) (int64, error) {
	s = strings.TrimPrefix(textfile.Trim(s), "+")
	if m := quantity.FindStringSubmatch(s); m != nil && m[0] == s {
		unit := sizeUnits[strings.TrimSuffix(strings.ToLower(m[2]), "b")]
		if n, ok := scale(m[1], unit); ok && (unit > 1 || !strings.Contains(m[1], ".")) {
			return n, nil
		}
	}
	return 0, errSize
}

// scale multiplies a decimal number by unit and rounds down. It fails if unit is 0 or
// the result overflows.
func scale(decimal string, unit int64) (int64, bool) {
	r, ok := new(big.Rat).SetString(decimal)
	if !ok || unit == 0 {
		return 0, false
	}
	n := new(big.Int).Mul(r.Num(), big.NewInt(unit))
	n.Quo(n, r.Denom())
	return n.Int64(), n.IsInt64()
}

// Percent returns 12.5 for both "12.5" and "12.5%".
func Percent(s string) (float64, error) {
	v, err := strconv.ParseFloat(textfile.Trim(strings.TrimSuffix(textfile.Trim(s), "%")), 64)
	if err != nil || math.IsNaN(v) || math.IsInf(v, 0) {
		return 0, errors.New("must be a percentage such as 10 or 2.5%")
	}
	return v, nil
}

// Bool accepts true, yes, on, t and 1, and their opposites, in any letter case.
func Bool(s string) (bool, error) {
	switch Keyword(s) {
	case "true", "yes", "on", "t", "1":
		return true, nil
	case "false", "no", "off", "f", "0":
		return false, nil
	}
	return false, errors.New("must be true or false")
}

// Keyword normalizes a value of an enumeration for comparison.
func Keyword(s string) string { return strings.ToLower(textfile.Trim(s)) }

// BoolFlag is a flag.Value with the syntax of Bool.
type BoolFlag bool

// Set implements flag.Value.
func (f *BoolFlag) Set(s string) error {
	b, err := Bool(s)
	*f = BoolFlag(b)
	return err
}

func (f *BoolFlag) String() string { return strconv.FormatBool(f != nil && bool(*f)) }

// IsBoolFlag makes the value optional.
func (*BoolFlag) IsBoolFlag() bool { return true }
