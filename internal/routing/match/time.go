package match

import (
	"strings"
	"time"
)

// parseTime reads a date, as midnight UTC, or an ISO 8601 time. The seconds and the offset
// are optional, and a space can replace the T or precede the offset. It applies the offset
// itself, because time.Parse allocates a Location for some.
func parseTime(s string) (time.Time, bool) {
	const dateLen = len(time.DateOnly)
	if len(s) < dateLen || s[4] != '-' {
		return time.Time{}, false
	}
	day, err := time.Parse(time.DateOnly, s[:dateLen])
	if err != nil || len(s) == dateLen || !strings.Contains("Tt ", s[dateLen:dateLen+1]) {
		return day, err == nil && len(s) == dateLen
	}
	clock, zone := s[dateLen+1:], ""
	if at := strings.IndexAny(clock, "+-ZzU "); at >= 0 {
		clock, zone = clock[:at], strings.TrimPrefix(clock[at:], " ")
	}
	layout := time.TimeOnly
	if len(clock) == len("15:04") {
		layout = "15:04"
	}
	t, err := time.Parse(layout, clock)
	offset, ok := parseOffset(zone)
	return day.Add(sinceMidnight(t) - offset), ok && err == nil
}

func parseOffset(zone string) (time.Duration, bool) {
	layout := "15:04"
	switch {
	case zone == "" || zone == "Z" || zone == "z" || zone == "UTC":
		return 0, true
	case len(zone) == len("+01"):
		layout = "15"
	case len(zone) == len("+0100"):
		layout = "1504"
	}
	t, err := time.Parse(layout, zone[1:])
	if zone[0] == '-' {
		return -sinceMidnight(t), err == nil
	}
	return sinceMidnight(t), err == nil && zone[0] == '+'
}

// sinceMidnight converts a time that was parsed without a date.
func sinceMidnight(t time.Time) time.Duration { return t.Sub(t.Truncate(24 * time.Hour)) }

// parseTimeValue reads the value of a rule, which must have a form that every
// client reads: a date or an RFC 3339 time.
func parseTimeValue(s string) (time.Time, bool) {
	t, ok := parseTime(s)
	_, err := time.Parse(time.RFC3339, strings.Replace(s, " ", "T", 1))
	return t, ok && (err == nil || len(s) == len(time.DateOnly))
}

// unixTime tests Unix seconds or milliseconds between 1973 and 2286. Other numbers are more
// likely a year, a date without dashes or another unit.
func (m *Matcher) unixTime(x float64) Verdict {
	switch {
	case x >= 1e8 && x < 1e10:
		return m.Time(time.UnixMicro(int64(x*1e6 + 0.5)))
	case x >= 1e11 && x < 1e13:
		return m.Time(time.UnixMilli(int64(x)).Add(time.Duration((x - float64(int64(x))) * 1e6)))
	}
	return WrongType
}

// Time tests an instant with BEFORE or AFTER.
func (m *Matcher) Time(t time.Time) Verdict {
	if m.times == nil {
		return m.otherType()
	}
	for _, v := range m.times {
		if m.holds(t.Compare(v)) {
			return Matched
		}
	}
	return Missed
}
