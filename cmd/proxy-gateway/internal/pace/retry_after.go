package pace

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

// RetryAfter returns the pause that a Retry-After header asks for: at least a second, at most
// MaxPause, or 0 if it is missing or invalid. A date is relative to the response's Date header,
// if that is valid, so that the clocks need not agree.
func RetryAfter(value, date string, now time.Time) time.Duration {
	value = strings.TrimSpace(value)
	if seconds, err := strconv.ParseFloat(value, 64); err == nil && seconds >= 0 {
		return time.Duration(min(max(seconds, 1), MaxPause.Seconds()) * float64(time.Second))
	}
	until, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	if sent, err := http.ParseTime(date); err == nil {
		now = sent
	}
	return min(max(until.Sub(now), time.Second), MaxPause)
}
