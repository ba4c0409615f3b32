package comparison

import (
	"cmp"
	"hash/crc32"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A proxy gets a second opinion by sending a request that had a symptom on the canary to stable.
// These totals are for plugins and reports. Package judge evaluates the copies one by one.
const (
	maxSuspectRoutes = 32
	maxServedRoutes  = 1024 // beyond that, new routes count only for the whole service
)

// AddOpinions records the second opinions of one route.
func (r Recorder) AddOpinions(o *donav1.RouteOpinions) {
	if len(r.SecondOpinions) == 0 {
		r.SecondOpinions = []*donav1.RouteOpinions{{}}
	}
	addOpinions(r.SecondOpinions[0], o)
	at := slices.IndexFunc(r.SecondOpinions, func(other *donav1.RouteOpinions) bool { return other.Route == o.Route })
	hash := crc32.ChecksumIEEE([]byte(o.Route))
	untracked := slices.Contains(r.ServedRoutes, hash) || len(r.ServedRoutes) >= maxServedRoutes
	switch {
	case o.Normal > 0:
		if at > 0 {
			r.SecondOpinions = slices.Delete(r.SecondOpinions, at, at+1)
		}
		if !untracked {
			r.ServedRoutes = append(r.ServedRoutes, hash)
		}
	case at > 0:
		addOpinions(r.SecondOpinions[at], o)
	case o.Differed > 0 && !untracked:
		route := &donav1.RouteOpinions{Route: o.Route}
		addOpinions(route, o)
		r.SecondOpinions = append(r.SecondOpinions[:min(len(r.SecondOpinions), maxSuspectRoutes)], route)
	}
	slices.SortStableFunc(r.SecondOpinions[1:], func(a, b *donav1.RouteOpinions) int { return cmp.Compare(b.Differed, a.Differed) })
}

func addOpinions(total, more *donav1.RouteOpinions) {
	total.Normal += more.Normal
	total.Differed += more.Differed
	total.Agreed += more.Agreed
	total.StableFailed += more.StableFailed
	total.Code = cmp.Or(more.Code, total.Code)
}

// ExcuseMoves removes the second opinions on routes that the canary redirects to a working page.
func ExcuseMoves(c *donav1.Comparison, hasMoved func(route uint32) bool) {
	c.SecondOpinions = slices.DeleteFunc(c.SecondOpinions, func(o *donav1.RouteOpinions) bool {
		moved := o.Route != "" && classify.Code(o.Code) == classify.Redirect && hasMoved(classify.Hash(o.Route))
		if moved {
			service := c.SecondOpinions[0]
			service.Differed -= min(service.Differed, o.Differed)
			service.Normal += o.Differed
		}
		return moved
	})
}
