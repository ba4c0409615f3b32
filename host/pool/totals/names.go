package totals

import (
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// hidden replaces the name of every site and client on a host that stores none. A hash would
// not do, because host names are easy to guess.
const hidden = "(hidden)"

func hide(name string) string {
	if name == "" || name == none || name == unknown {
		return name
	}
	return hidden
}

// hidePeriod replaces the names in a period, and reports whether it had any.
func hidePeriod(p *statev1.TotalsPeriod) (changed bool) {
	for _, t := range []**statev1.TotalsTable{&p.Sites, &p.Clients, &p.Refusals} {
		rows := (*t).GetRows()
		if !slices.ContainsFunc(rows, func(r *statev1.TotalsRow) bool { return r.Name != hide(r.Name) }) {
			continue
		}
		for _, r := range rows {
			r.Name = hide(r.Name)
		}
		var merged table
		merged.merge(&statev1.TotalsTable{Rows: rows})
		// The merged rows lack whatever the table had evicted.
		merged.floor = (*t).Floor
		*t, changed = merged.stored(len(rows)), true
	}
	return changed
}

// hideAvoided replaces the names in bans, and reports whether they had any.
func hideAvoided(shard *statev1.AvoidedProxies) (changed bool) {
	for _, e := range shard.Entries {
		site, client := hide(e.Site), hide(e.Client)
		changed = changed || site != e.Site || client != e.Client
		e.Site, e.Client = site, client
	}
	shard.Entries = lastOfEachScope(shard.Entries)
	return changed
}
