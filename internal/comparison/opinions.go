package comparison

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A proxy gets a second opinion by sending a request that had a symptom on the canary to stable.
// Such a pair often differs by chance, for example if both variants fail at random. So pairs count
// only where the canary has never succeeded. With equal variants, n pairs in a row then differ
// with a probability of at most 4^-n.
const (
	provingPairs = 5
	// noisyPairs are required if stable has had a symptom too.
	noisyPairs = 10

	maxSuspectRoutes = 32
	maxServedRoutes  = 1024 // beyond that, new routes count only for the whole service
)

// AddOpinions records the second opinions of one route.
func (r Recorder) AddOpinions(o *donav1.RouteOpinions) {
	if len(r.SecondOpinions) == 0 {
		r.SecondOpinions = []*donav1.RouteOpinions{{}}
	}
	addOpinions(r.SecondOpinions[0], o)
	ledger{r.Ledger}.addOpinions(o)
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

// opinionsWithoutMoves leaves out the routes that the canary redirects to a working page.
func (r Recorder) opinionsWithoutMoves() (kept []*donav1.RouteOpinions) {
	for i, o := range r.SecondOpinions {
		moved := i > 0 && classify.Code(o.Code) == classify.Redirect && r.hasMoved(classify.Hash(o.Route))
		if !moved {
			kept = append(kept, proto.CloneOf(o))
			continue
		}
		service := kept[0]
		service.Differed -= min(service.Differed, o.Differed)
		service.Normal += o.Differed
	}
	return kept
}

// worstPairs tests the whole service, and each route on which the canary has never succeeded.
func worstPairs(c *donav1.Comparison) (worst finding) {
	all := c.GetSecondOpinions()
	for _, o := range all {
		f := finding{kind: differingPairs, pairs: o, symptom: classify.Code(o.GetCode()), traffic: &donav1.ComparedTraffic{Route: o.GetRoute()}}
		if o.GetNormal() > 0 || f.symptom == classify.None {
			continue
		}
		f.concern = pairConcern(o, all[0])
		explainsAll := o.GetDiffered() == worst.pairs.GetDiffered()
		if f.concern > worst.concern || f.concern == worst.concern && explainsAll {
			worst = f
		}
	}
	return worst
}

func pairConcern(o, service *donav1.RouteOpinions) Concern {
	isRoute := o != service
	required := uint64(provingPairs)
	if service.GetStableFailed() > 0 || isRoute && o.GetAgreed() > 0 {
		required = noisyPairs
	}
	doubt := uint64(1)
	if isRoute { // there are many routes
		doubt = 2
	}
	if required == noisyPairs {
		doubt += 2
	}
	switch n := o.GetDiffered(); {
	case n >= required:
		return Proven
	case n > doubt:
		return Likely
	case n == doubt:
		return Possible
	}
	return NoConcern
}

// describePairs describes a finding of worstPairs.
func (f finding) describePairs(c *donav1.Comparison, canaryName, stableName string) string {
	o := f.pairs
	text := fmt.Sprintf("%s %s on %s and never worked there; %s served %d of the same %d requests",
		cmp.Or(o.GetRoute(), "the service"), predicate(f.symptom, o.GetCode()), canaryName, stableName, o.GetDiffered(), o.GetDiffered()+o.GetAgreed())
	if all := c.GetSecondOpinions(); o.GetRoute() == "" && len(all) > 1 {
		text += "; most affected route: " + all[1].GetRoute()
	}
	return text
}
