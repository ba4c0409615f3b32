package pool

import (
	"maps"
	"slices"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/totals"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
)

// maxWants bounds how many kinds of proxies extractions wait for at once, of those that
// prefer one upstream.
const maxWants = 8

// takeMore has what is short taken from workers for a while.
func (x *extraction) takeMore(tx store.Tx) error {
	if len(x.searched) == 0 {
		return nil
	}
	key := shortfallKey(x.searched[0])
	have := new(statev1.Shortfall)
	if err := corruption.LoadOrEmpty(tx, key, have); err != nil {
		return err
	}
	now := tx.Now()
	next := &statev1.Want{
		Count: uint32(x.short), UntilMs: now.Add(shortfallFor).UnixMilli(),
		Routing: x.req.Routing, Labels: x.req.Labels, Upstreams: x.searched, Protocol: x.req.Protocol, MinRemainingMs: x.req.MinRemaining.AsDuration().Milliseconds(),
	}
	wants := slices.DeleteFunc(have.Wants, func(o *statev1.Want) bool {
		same := x.matches(o)
		if same && now.UnixMilli() < o.UntilMs {
			next.Count = max(next.Count, o.Count)
		}
		return same || o.UntilMs <= now.UnixMilli()
	})
	wants = append(wants, next) // the newest comes last
	return store.Save(tx, key, &statev1.Shortfall{Wants: wants[max(len(wants)-maxWants, 0):]})
}

// matches reports whether a reservation is for the same kind of proxy.
func (x *extraction) matches(w *statev1.Want) bool {
	return w.Protocol == x.req.Protocol && w.MinRemainingMs == x.req.MinRemaining.AsDuration().Milliseconds() &&
		w.Routing == x.req.Routing && slices.Equal(w.Upstreams, x.searched) && maps.Equal(w.Labels, x.req.Labels)
}

// releaseReservation subtracts the extracted proxies from the reservation of an
// earlier attempt, so that no more are taken from the gateways for it.
func (x *extraction) releaseReservation(tx store.Tx) error {
	if x.replayed || len(x.searched) == 0 {
		return nil
	}
	key, have := shortfallKey(x.searched[0]), new(statev1.Shortfall)
	err := corruption.LoadOrEmpty(tx, key, have)
	i := slices.IndexFunc(have.Wants, x.matches)
	if err != nil || i < 0 {
		return err
	}
	if extracted := x.req.Count - uint32(x.short); extracted < have.Wants[i].Count {
		have.Wants[i].Count -= extracted
	} else {
		have.Wants = slices.Delete(have.Wants, i, i+1)
	}
	return store.Save(tx, key, have)
}

// want is what extractions of one kind lack, while it is being looked for.
type want struct {
	*statev1.Want
	now   int64
	left  int
	owned map[part]map[string]bool // proxies of workers that would do

	avoided totals.Avoided // nil unless a want has a routing
}

// part identifies an ownership.Upstream.
type part struct {
	upstream string
	socks4   bool
}

// loadWants reads what extractions wait for.
func loadWants(tx store.ReadTx, names []string, now int64) (wants []*want, err error) {
	for _, name := range names {
		short := new(statev1.Shortfall)
		if err := corruption.LoadOrEmpty(tx, shortfallKey(name), short); err != nil {
			return nil, err
		}
		for _, w := range short.Wants {
			if now < w.UntilMs {
				wants = append(wants, &want{Want: w, now: now, left: int(w.Count), owned: map[part]map[string]bool{}})
			}
		}
	}
	if !slices.ContainsFunc(wants, func(w *want) bool { return w.Routing != "" }) {
		return wants, nil
	}
	avoided, err := totals.LoadAllAvoided(tx)
	for _, w := range wants {
		w.avoided = avoided
	}
	return wants, err
}

func (w *want) fits(p *statev1.ProxyState) bool {
	if p.ReachesNoSite {
		return false
	}
	return p.State == ownership.Available && !deferred(p) && p.UsableMs > w.now+w.MinRemainingMs && !slices.Contains(p.DeniedRoutings, w.Routing) &&
		(w.Protocol == controlplanev1.Proxy_PROTOCOL_UNSPECIFIED || w.Protocol == protocolOf(p))
}

// keepWanted keeps free proxies of an upstream for wants, those that last longest, and
// counts those that come free for them.
func keepWanted(u *ownership.Upstream, labels map[string]string, proxies []*statev1.ProxyState, draining map[string]bool, workers map[string]*ownership.Worker, wants []*want) {
	free := map[string]bool{}
	for _, id := range u.Free {
		free[id] = true
	}
	kept := map[string]bool{}
	for _, p := range slices.Backward(proxies) {
		for _, w := range wants {
			if !slices.Contains(w.Upstreams, u.Name) || !w.fits(p) || !hasLabels(labels, p.Labels, w.Labels) {
				continue
			}
			owner := workers[p.Owner]
			if comes := free[p.Id] || draining[p.Id] || owner != nil && owner.Leaving; comes && w.left > 0 {
				w.left--
				u.Keep++
				kept[p.Id] = true
				break
			} else if !comes && owner != nil && !owner.Silent {
				key := part{u.Name, u.SOCKS4}
				if w.owned[key] == nil {
					w.owned[key] = map[string]bool{}
				}
				w.owned[key][p.Id] = true
			}
		}
	}
	// What comes first is given to workers.
	slices.SortStableFunc(u.Free, func(a, b string) int { return rank(kept[a]) - rank(kept[b]) })
}

func rank(kept bool) int {
	if kept {
		return 1
	}
	return 0
}

// takeFrom has what wants still lack drained, of the upstreams that they prefer. Proxies that are
// banned in a want's routing come last.
func takeFrom(upstreams []ownership.Upstream, wants []*want) {
	for _, w := range wants {
		w.take(upstreams, false)
		w.take(upstreams, true)
	}
}

// take drains only banned proxies, or only others.
func (w *want) take(upstreams []ownership.Upstream, banned bool) {
	for _, name := range w.Upstreams {
		for i := range upstreams {
			u := &upstreams[i]
			if u.Name != name || w.left == 0 {
				continue
			}
			owned := maps.Clone(w.owned[part{name, u.SOCKS4}])
			maps.DeleteFunc(owned, func(id string, _ bool) bool { return (w.avoided.Bans(id, w.Routing) > 0) != banned })
			if n := min(w.left, len(owned)); n > 0 {
				u.Lacks = append(u.Lacks, ownership.Lack{Count: n, Of: owned})
				u.Keep += n
				w.left -= n
			}
		}
	}
}
