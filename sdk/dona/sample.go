package dona

import (
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/routename"
	"github.com/dodona-project/dodona/sdk/dona/internal/hash"
	"github.com/dodona-project/dodona/sdk/dona/internal/report"
)

// fullSampleRate is how many calls per second a caller samples before it begins to skip some.
const fullSampleRate = 64

// assignment records that the traffic split assigned a request at random. Only such requests
// can be compared. It is zero for flags, failover and last resorts, and outside a rollout.
type assignment struct {
	client uint32 // 0 = no unit
	share  uint16 // the canary's, in basis points
	pinned bool   // the request stayed with the variant of its page instead
	trial  bool   // a standby trial assigned it, and share is the standby's
}

func newAssignment(key uint64, share uint16, unit string) assignment {
	a := assignment{share: share}
	if unit != "" {
		a.client = max(1, uint32(hash.Mix(hash.Sum(key, unit))))
	}
	return a
}

// sampler selects calls for the compare gate, regardless of their variant and outcome.
type sampler struct{ second, calls atomic.Int64 }

// selects accepts the nth call of a second with probability fullSampleRate/n, so the number
// of samples grows only with the logarithm of the traffic.
func (s *sampler) selects() bool {
	if now := time.Now().Unix(); s.second.Load() != now {
		s.second.Store(now)
		s.calls.Store(0)
	}
	return rand.Int64N(s.calls.Add(1)) < fullSampleRate
}

// sample returns the zero Sample unless the call is selected.
func (p *Pick) sample(route string) report.Sample {
	a := p.assigned
	if a.share == 0 || !p.service.sampler.selects() {
		return report.Sample{}
	}
	return report.Sample{Share: a.share, Client: a.client, Pinned: a.pinned, Trial: a.trial, Route: route}
}

// sample adds the details of an HTTP exchange. complete means that the whole body was read.
func (a *attempt) sample(complete bool) report.Sample {
	s, req := a.pick.sample(a.call.Route), a.req
	if s.Share == 0 || a.method != "" {
		return s
	}
	if s.Route = routename.Of(req.Method, req.URL.Path); a.resp == nil {
		return s
	}
	switch status := a.resp.StatusCode; {
	case status == http.StatusOK:
		s.Empty = complete && !a.received.Load() && req.Method != http.MethodHead && req.Method != http.MethodOptions
	case status == http.StatusNotFound:
		s.ForeignAsset = routename.HashedAsset(req.URL.Path) && !a.hop.visit.onlyFrom(a.pick.Endpoint.Variant)
	case status/100 == 3 && safeMethod(req.Method):
		s.RedirectLoop = redirectsToItself(&a.out, a.resp.Header.Get("Location"))
	}
	return s
}

// redirectsToItself ignores the query, to which a login page usually adds the previous URL.
func redirectsToItself(req *http.Request, location string) bool {
	base := url.URL{Host: req.Host, Path: req.URL.Path}
	target, err := base.Parse(location)
	return err == nil && location != "" && target.Path == base.Path && strings.EqualFold(target.Host, base.Host)
}

// onlyFrom reports whether a page made the request, and all of the visitor's pages came from
// one variant. It is false without sticky sessions.
func (v *visit) onlyFrom(variant string) bool {
	return v != nil && v.fromPage && slices.Equal(v.tags, []string{v.tag(variant)})
}
