package pool

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/totals"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	expireTotalsEvery = 10 * time.Minute
	retryExpiryAfter  = 10 * time.Second
	maxBanningSites   = 10 // in an upstream's availability
)

// Totals returns the pool's traffic totals. host/api adds the batches that passed
// [Pool.TakeOutcomeBatches] to them, once for each call.
func (p *Pool) Totals() *totals.Totals { return p.totals }

// expireTotals deletes old totals until ctx ends.
func (p *Pool) expireTotals(ctx context.Context) {
	wait := expireTotalsEvery
	if p.totals.HideNames { // the store may have names from before the setting
		wait = 0
	}
	for backoff.Sleep(ctx, wait) == nil {
		registered := map[string]bool{}
		err := p.o.Store.View(ctx, func(tx store.ReadTx) error {
			workers, err := tx.Scan(workersIndex, 0, 0, 0)
			for _, w := range workers {
				registered[w.Member] = true
			}
			return err
		})
		if err == nil {
			err = p.totals.Expire(ctx, registered)
		}
		p.report("delete old traffic totals", err)
		wait = expireTotalsEvery
		if err != nil {
			wait = retryExpiryAfter
		}
	}
}

// avoidances lists why gateways avoid a proxy.
func avoidances(have *published, s *statev1.ProxyState, h *statev1.ProxyHealth, avoided totals.Avoided) []*controlplanev1.Avoidance {
	if !checked(s.State) {
		return nil
	}
	all := avoided.Describe(s.Id)
	if have == nil {
		return all
	}
	u, ok := have.config.Upstream(s.Upstream)
	if !ok {
		return all
	}
	return append(all, have.admissionOf(u).avoidances(h)...)
}

// countBans sets the number of an upstream's available proxies that are banned.
func countBans(out *controlplanev1.UpstreamAvailability, proxies []*statev1.ProxyState, avoided totals.Avoided) {
	bySite := map[string]uint32{}
	for _, s := range proxies {
		sites := avoided.Sites(s.Id)
		if s.State != ownership.Available || len(sites) == 0 {
			continue
		}
		out.Banned++
		for _, site := range sites {
			bySite[site]++
		}
	}
	sites := slices.SortedFunc(maps.Keys(bySite), func(a, b string) int { return cmp.Or(cmp.Compare(bySite[b], bySite[a]), cmp.Compare(a, b)) })
	for _, site := range sites[:min(len(sites), maxBanningSites)] {
		if out.BannedBySite == nil {
			out.BannedBySite = map[string]uint32{}
		}
		out.BannedBySite[site] = bySite[site]
	}
}

// publicURL removes the parts of a check's URL that may be secret. Viewers can list proxies, but
// cannot read the configuration.
func publicURL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return ""
	}
	u.User, u.RawQuery, u.Fragment = nil, "", ""
	return u.String()
}
