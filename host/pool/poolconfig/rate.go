package poolconfig

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/units"
)

// Rate allows a number of requests in any period. The zero value is no limit.
type Rate struct {
	Requests uint32
	Period   time.Duration
}

// String returns the rate as a document has it, such as 5/20s.
func (r Rate) String() string { return fmt.Sprintf("%d/%s", r.Requests, strict.Short(r.Period)) }

func rate(v strict.Value) (r Rate) {
	v.String(new(string), func(text string) error {
		var ok bool
		if r, ok = parseRate(text); ok {
			return nil
		}
		return fmt.Errorf("is %s (allowed: REQUESTS/PERIOD such as 5/20s, with 1 to %d requests in %s to %s)",
			limits.Quote(text), MaxSiteRequests, strict.Short(Least), strict.Short(Most))
	})
	return r
}

func parseRate(text string) (r Rate, ok bool) {
	count, per, _ := strings.Cut(text, "/")
	requests, err := strconv.ParseUint(strings.TrimSpace(count), 10, 32)
	if err != nil || requests < 1 || requests > MaxSiteRequests {
		return Rate{}, false
	}
	per = strings.TrimSpace(per)
	if !strings.ContainsAny(per, "0123456789") { // as in 10/s
		per = "1" + per
	}
	period, err := units.Duration(per)
	if err != nil || period < Least || period > Most {
		return Rate{}, false
	}
	return Rate{uint32(requests), period}, true
}
