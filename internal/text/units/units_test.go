package units

import (
	"testing"
	"time"
)

func check[T comparable](t *testing.T, parse func(string) (T, error), valid map[T][]string, invalid ...string) {
	t.Helper()
	for want, spellings := range valid {
		for _, s := range spellings {
			if got, err := parse(s); err != nil || got != want {
				t.Errorf("%q: %v, %v; want %v", s, got, err, want)
			}
		}
	}
	for _, s := range append(invalid, "", "x") {
		if got, err := parse(s); err == nil {
			t.Errorf("%q is accepted as %v", s, got)
		}
	}
}

func TestDuration(t *testing.T) {
	check(t, Duration, map[time.Duration][]string{
		0: {"0", "0d"}, -time.Second: {"-1s"}, 36 * time.Hour: {"36h", "1.5d", "1d12h", "1 Day 12 hours"},
		240 * time.Hour: {"010d", "1w3d"}, 5 * time.Minute: {"5min", " 5\u00a0m "},
	}, "30", "1d30", "1M", "1y", "1,5h", "106752d", "100000d100000d")
}

func TestSize(t *testing.T) {
	check(t, Size, map[int64][]string{
		512 << 20: {"512Mi", "512 mib", "0.5GiB", "+0512MiB", "536870912"}, 2e9: {"2G", "2GB"}, 0: {"0", "0B"},
	}, "1.024", "1,024", "-1Mi", "1Mi1Ki", "9000000Ti", "Mi")
}

func TestPercent(t *testing.T) {
	check(t, Percent, map[float64][]string{10: {"10", "010", "10%", " 10\u00a0% "}, 0.5: {".5%"}}, "NaN", "inf", "1,5", "5%%")
}

func TestBool(t *testing.T) {
	check(t, Bool, map[bool][]string{true: {"True", "YES", "on", "1"}, false: {"FALSE", "no", "Off", "0"}}, "2")
}

func TestTime(t *testing.T) {
	check(t, func(s string) (string, error) {
		at, err := Time(s, time.FixedZone("", 2*3600))
		return at.Format(time.RFC3339), err
	}, map[string][]string{
		"2026-05-31T22:00:00Z": {"2026-06-01", "2026/6/1", "01.06.2026", "1 Jun 2026", "June 1, 2026"},
		"2026-01-01T10:00:00Z": {"2026-01-01T10:00:00Z", "2026-01-01t10:00:00.5z", "2026-01-01 12:00", "2026-01-01 05:00:00 -0500",
			"2026-01-01 18:00:00+08", "2026-01-01 10:00:00 UTC", "Thu, 01 Jan 2026 10:00:00 GMT", "1767261600", "1767261600000"},
	}, "01/02/2026", "2026-02-30", "3600", "20260101", "2026-01-01 10:00 CST")
}
