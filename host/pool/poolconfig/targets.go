package poolconfig

import (
	"cmp"
	"fmt"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

const maxExpectBody = 1 << 10

// routingCheck reads a routing's check.targets and then its check.url.
func routingCheck(v strict.Value) (all []Target) {
	seen := map[string]bool{}
	page := Target{SiteOnly: true}
	fields := targetFields(&page, seen)
	fields["targets"] = func(v strict.Value) {
		v.Items(MaxTargets, func(_ int, v strict.Value) {
			t := Target{Interval: DefaultTargetEvery}
			v.Fields(targetFields(&t, seen), "url")
			all = append(all, t)
		})
	}
	hasURL, readURL := false, fields["url"]
	fields["url"] = func(v strict.Value) {
		hasURL = true
		readURL(v)
	}
	v.Fields(fields)
	if hasURL {
		page.Interval = cmp.Or(page.Interval, DefaultTargetEvery)
		return append(all, page)
	}
	if len(page.ExpectStatus) > 0 || page.ExpectBody != "" || page.Interval != 0 {
		v.Refuse("requires url for expectStatus, expectBody or interval; each of targets has its own")
	}
	return all
}

// targetFields reads the keys of one URL. seen has the routing's other URLs.
func targetFields(t *Target, seen map[string]bool) strict.Fields {
	return strict.Fields{
		"url": func(v strict.Value) {
			v.String(&t.URL, func(s string) error {
				if seen[s] {
					return fmt.Errorf("must be unique, got %s twice", limits.Quote(s))
				}
				seen[s] = true
				return webURL(s)
			})
		},
		"expectStatus": func(v strict.Value) { t.ExpectStatus = numbers(v, MaxStatuses, 100, 599) },
		"expectBody":   func(v strict.Value) { v.String(&t.ExpectBody, bodyText) },
		"interval":     func(v strict.Value) { v.Duration(&t.Interval, Least, Most) },
	}
}

func bodyText(s string) error {
	if len(s) == 0 || len(s) > maxExpectBody {
		return fmt.Errorf("must be 1 to %d bytes, got %d", maxExpectBody, len(s))
	}
	return nil
}
