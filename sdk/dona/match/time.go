package match

import "time"

// parseTime reads an RFC 3339 time, or a date as midnight UTC. It applies the offset
// itself, because time.Parse allocates a Location for some.
func parseTime(s string) (time.Time, bool) {
	const offsetLen = len("+00:00")
	n := len(s)
	var offset time.Duration
	switch {
	case n == len(time.DateOnly):
		t, err := time.Parse(time.DateOnly, s)
		return t, err == nil
	case n <= len(time.DateTime):
		return time.Time{}, false
	case s[n-1] == 'Z':
		s = s[:n-1]
	default:
		sign := s[n-offsetLen]
		zone, err := time.Parse("15:04", s[n-offsetLen+1:])
		if err != nil || sign != '+' && sign != '-' {
			return time.Time{}, false
		}
		if offset = time.Duration(zone.Hour()*60+zone.Minute()) * time.Minute; sign == '-' {
			offset = -offset
		}
		s = s[:n-offsetLen]
	}
	layout := "2006-01-02T15:04:05"
	if s[len(time.DateOnly)] == ' ' { // as Python and SQL print it
		layout = time.DateTime
	}
	t, err := time.Parse(layout, s)
	return t.Add(-offset), err == nil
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
