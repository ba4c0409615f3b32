package callcounts

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A service with the bake setting remembers which pages and writes its visitors use. It stores only
// the hash of a route that a single client knows.
const (
	useHalfLife = 7 * 24 * time.Hour
	// A page is usual after two recent uses. Each second counts once, so a burst weighs little.
	minUses = 1.5
	// Writes, the reads of users and anonymous reads have these limits each, so that a crawler does
	// not displace the others.
	maxUsualPages = 10
	keptPages     = 48
)

func pageOf(o judge.Outcome) *statev1.UsedPage {
	return &statev1.UsedPage{Route: classify.Hash(o.Sample.GetRoute()), Query: classify.SampleQuery(o.Sample), Write: o.IsWrite(), Anonymous: o.Sample.GetAnonymousRead()}
}

// withoutPage removes the pages that a success shows to work. A page may have been recorded
// without its handler, which callers need not report.
func withoutPage(pages []*statev1.UsedPage, o judge.Outcome) []*statev1.UsedPage {
	page, anyHandler := pageOf(o), pageOf(o)
	anyHandler.Query = o.Sample.GetQuery()
	return slices.DeleteFunc(pages, func(other *statev1.UsedPage) bool { return covers(page, other) || covers(anyHandler, other) })
}

// covers reports whether a success on one page shows that another works. What a monitor or a
// crawler gets says nothing about a user who is logged in.
func covers(served, other *statev1.UsedPage) bool {
	samePage := served.Route == other.Route && served.Query == other.Query
	return samePage && (!served.Anonymous || other.Anonymous)
}

func usesAt(p *statev1.UsedPage, now time.Time) float32 {
	age := max(0, now.Sub(time.Unix(p.UsedUnix, 0)))
	return p.Uses * float32(math.Exp2(-float64(age)/float64(useHalfLife)))
}

// noteUse records a successful call. It ignores static files, whose names belong to one version.
func noteUse(used []*statev1.UsedPage, o judge.Outcome, now time.Time) []*statev1.UsedPage {
	if route := o.Sample.GetRoute(); classify.IsStatic(route) && !o.IsWrite() || classify.IsHidden(route) {
		return used
	}
	page := pageOf(o)
	if at := slices.IndexFunc(used, func(p *statev1.UsedPage) bool { return covers(p, page) && covers(page, p) }); at >= 0 {
		page = used[at]
	} else {
		used = append(used, page)
	}
	if o.Sample.GetSharedRoute() {
		page.Name = o.Sample.GetRoute()
	}
	if page.UsedUnix != now.Unix() {
		page.Uses = usesAt(page, now) + 1
		page.UsedUnix = now.Unix()
	}
	if len(used) > 4*keptPages {
		return mostUsed(used, keptPages, now)
	}
	return used
}

// mostUsed returns up to n pages of each kind.
func mostUsed(used []*statev1.UsedPage, n int, now time.Time) (kept []*statev1.UsedPage) {
	slices.SortStableFunc(used, func(a, b *statev1.UsedPage) int { return cmp.Compare(usesAt(b, now), usesAt(a, now)) })
	counts := map[[2]bool]int{}
	for _, p := range used {
		kind := [2]bool{p.Write, p.Anonymous}
		counts[kind]++
		if counts[kind] <= n {
			kept = append(kept, p)
		}
	}
	return kept
}

// usualPages returns the pages that a promoted variant must serve before it is proven.
func usualPages(used []*statev1.UsedPage, now time.Time) []*statev1.UsedPage {
	usual := slices.DeleteFunc(mostUsed(used, maxUsualPages, now), func(p *statev1.UsedPage) bool { return usesAt(p, now) < minUses })
	return slices.DeleteFunc(slices.Clone(usual), func(p *statev1.UsedPage) bool {
		return slices.ContainsFunc(usual, func(other *statev1.UsedPage) bool { return other != p && covers(other, p) })
	})
}
