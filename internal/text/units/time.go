package units

import (
	"cmp"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

var (
	unixTime  = regexp.MustCompile(`^(?:(\d{9,11})|(\d{12,13}))(?:\.\d+)?$`)
	yearFirst = regexp.MustCompile(`^(\d{4})[-/.](\d\d?)[-/.](\d\d?)T?`)
	yearLast  = regexp.MustCompile(`^\d\d?[-/.]\d\d?[-/.]\d\d`)
	dotted    = regexp.MustCompile(`^(\d\d?)\.(\d\d?)\.(\d{4})\b`) // always day first
	utcSuffix = strings.NewReplacer(" UTC", "Z", " GMT", "Z", " +", "+", " -", "-")
)

// Time accepts Unix seconds or milliseconds, DD.MM.YYYY, and dates that start with the year or name
// the month, with an optional time and UTC offset. A value without an offset is in
// zone, or in UTC if zone is nil. A date alone is the start of that day.
func Time(s string, zone *time.Location) (time.Time, error) {
	s = strings.ToUpper(textfile.Trim(s))
	if m := unixTime.FindStringSubmatch(s); m != nil {
		n, _ := strconv.ParseInt(m[1]+m[2], 10, 64) // at most 13 digits
		if m[1] != "" {
			n *= 1000
		}
		return time.UnixMilli(n).UTC(), nil
	}
	if s = dotted.ReplaceAllString(s, "$3-$2-$1"); yearLast.MatchString(s) {
		return time.Time{}, errors.New("must start with the year, as in 2026-06-01, because the order of day and month is ambiguous")
	}
	s = utcSuffix.Replace(strings.Join(strings.Fields(yearFirst.ReplaceAllString(s, "$1-$2-$3 ")), " "))
	for _, date := range []string{"2006-1-2", "Mon, 2 Jan 2006", "2 Jan 2006", "2-Jan-2006", "Jan 2, 2006", "2 January 2006", "January 2, 2006"} {
		for _, clock := range []string{" 15:04:05", "", " 15:04", " 3:04:05 PM", " 3:04 PM"} {
			for _, offset := range []string{"", "Z07:00", "Z0700", "Z07"} {
				if clock == "" && offset != "" {
					break
				}
				if t, err := time.ParseInLocation(date+clock+offset, s, cmp.Or(zone, time.UTC)); err == nil {
					return t.UTC(), nil
				}
			}
		}
	}
	return time.Time{}, errors.New("must be a time such as 2026-06-01T00:00:00Z, a date or Unix seconds")
}
