package totals

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// refusals returns the counted refusals of the selected sites, and the bans in effect, which may
// be older than the window.
func (w *window) refusals(filter siteFilter) (all []*controlplanev1.SiteRefusal) {
	t := &w.sum.refusals
	latest := map[rowKey]*statev1.AvoidedProxy{}
	for _, entries := range w.avoided {
		for _, e := range entries {
			key := rowKey{e.Site, e.ProxyId}
			if e.Kind == kindBan && e.UntilMs > latest[key].GetUntilMs() {
				latest[key] = e
				t.row(key).reason = e.Reason
			}
		}
	}
	for i := range t.rows {
		r := &t.rows[i]
		if !filter.matches(r.name) {
			continue
		}
		out := &controlplanev1.SiteRefusal{
			Site: r.name, ProxyId: r.proxyID, FailedAttempts: r.counts[failedAttempts], Bans: r.counts[bans], Reason: r.reason, Approximate: t.missed(r) > 0,
		}
		if ban := latest[r.rowKey]; ban != nil {
			out.Ban = describe(ban)
		}
		all = append(all, out)
	}
	return all
}

// selectRefusals returns the worst refusals, grouped by site. Sites take turns, so that one that
// bans every proxy does not hide the others.
func selectRefusals(all []*controlplanev1.SiteRefusal, limit int) []*controlplanev1.SiteRefusal {
	type siteSum struct{ banned, failed, listed uint64 }
	sites := map[string]*siteSum{}
	for _, r := range all {
		if sites[r.Site] == nil {
			sites[r.Site] = new(siteSum)
		}
		sites[r.Site].banned += isBanned(r)
		sites[r.Site].failed += r.FailedAttempts
	}
	ranked := make([]rankedRefusal, len(all))
	for i, r := range all {
		ranked[i] = rankedRefusal{SiteRefusal: r, siteBanned: sites[r.Site].banned, siteFailed: sites[r.Site].failed}
	}
	slices.SortFunc(ranked, worstFirst)
	shown := map[string]bool{} // a crawl has more failing sites than rows: leave each two rows
	for i := range ranked {
		r := &ranked[i]
		if len(shown) < max(limit/2, 1) {
			shown[r.Site] = true
		}
		r.turn = sites[r.Site].listed
		sites[r.Site].listed++
		if !shown[r.Site] {
			r.turn += uint64(len(all))
		}
	}
	slices.SortStableFunc(ranked, func(a, b rankedRefusal) int {
		return cmp.Or(cmp.Compare(isBanned(b.SiteRefusal), isBanned(a.SiteRefusal)), cmp.Compare(a.turn, b.turn))
	})
	ranked = ranked[:min(len(ranked), limit)]
	slices.SortFunc(ranked, worstFirst)
	selected := make([]*controlplanev1.SiteRefusal, len(ranked))
	for i, r := range ranked {
		selected[i] = r.SiteRefusal
	}
	return selected
}

type rankedRefusal struct {
	*controlplanev1.SiteRefusal
	siteBanned, siteFailed uint64 // sums over the site's refusals
	turn                   uint64
}

func worstFirst(a, b rankedRefusal) int {
	if a.Site != b.Site {
		return cmp.Or(cmp.Compare(b.siteBanned, a.siteBanned), cmp.Compare(b.siteFailed, a.siteFailed), strings.Compare(a.Site, b.Site))
	}
	return cmp.Or(cmp.Compare(isBanned(b.SiteRefusal), isBanned(a.SiteRefusal)),
		cmp.Compare(b.FailedAttempts, a.FailedAttempts), strings.Compare(a.ProxyId, b.ProxyId))
}

func isBanned(r *controlplanev1.SiteRefusal) uint64 {
	if r.Ban != nil {
		return 1
	}
	return 0
}

// nameProxies sets the address and upstream of each refusal.
func (t *Totals) nameProxies(ctx context.Context, refusals []*controlplanev1.SiteRefusal) error {
	var ids []string
	byProxy := map[string][]*controlplanev1.SiteRefusal{}
	for _, r := range refusals {
		if byProxy[r.ProxyId] == nil {
			ids = append(ids, r.ProxyId)
		}
		byProxy[r.ProxyId] = append(byProxy[r.ProxyId], r)
	}
	return t.readProxies(ctx, ids, func(p *statev1.ProxyState) {
		for _, r := range byProxy[p.Id] {
			r.Address, r.Upstream = net.JoinHostPort(p.Host, strconv.Itoa(int(p.Port))), p.Upstream
		}
	})
}
