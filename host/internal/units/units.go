// Package units converts between the units of stored records and Go's types.
package units

import (
	"math"
	"strconv"
	"time"
)

// Shares of the traffic are in basis points.
const (
	PerPercent = 100
	FullShare  = 100 * PerPercent
)

// Percent formats basis points as a percentage without trailing zeros.
func Percent(basisPoints uint32) string {
	return strconv.FormatFloat(float64(basisPoints)/PerPercent, 'g', -1, 64)
}

// Seconds converts a number of seconds.
func Seconds(n uint32) time.Duration { return time.Duration(n) * time.Second }

// Millis converts a number of milliseconds. It saturates at about 68 years.
func Millis(ms uint64) time.Duration {
	return time.Duration(min(ms, math.MaxInt32*1000)) * time.Millisecond
}

// FromMS converts Unix milliseconds. 0 is the zero time.
func FromMS(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// ToMS is the inverse of FromMS.
func ToMS(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}
