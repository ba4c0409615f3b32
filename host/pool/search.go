package pool

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// search serves a filtered ListProxies from the inventory, so that pages are full however
// rare the matches are. Another host's latest changes may be missing.
func (p *Pool) search(ctx context.Context, req *controlplanev1.ListProxiesRequest, state controlplanev1.ProxyStatus_State, at pagePlace, size int) (*controlplanev1.ListProxiesResponse, error) {
	all, err := p.inventory.read(ctx)
	if err != nil {
		return nil, err
	}
	resp, query := &controlplanev1.ListProxiesResponse{}, strings.ToLower(strings.TrimSpace(req.Query))
	after := &statev1.ProxyState{ExpiresMs: int64(at.score), Id: at.id}
	var page []*statev1.ProxyState
	for _, upstream := range slices.Sorted(maps.Keys(all)) {
		if req.Upstream != "" && upstream != req.Upstream {
			continue
		}
		for _, s := range all[upstream] {
			if state != 0 && s.State != state || query != "" && !matchesQuery(s, query) {
				continue
			}
			resp.Total++
			if len(page) <= size && cmp.Or(strings.Compare(upstream, at.upstream), byExpiry(s, after)) > 0 {
				page = append(page, s)
			}
		}
	}
	if len(page) > size {
		last := page[size-1]
		page, resp.NextPageToken = page[:size], pagePlace{last.Upstream, uint64(last.ExpiresMs), last.Id}.String()
	}
	return resp, p.o.Store.View(ctx, func(tx store.ReadTx) error {
		have, err := p.lookUp(tx)
		if err == nil {
			resp.Proxies, err = p.statuses(tx, have, page)
		}
		return err
	})
}

func matchesQuery(s *statev1.ProxyState, query string) bool {
	fields := []string{s.Id, net.JoinHostPort(s.Host, strconv.Itoa(int(s.Port))), s.EgressIp, s.Owner}
	return slices.ContainsFunc(fields, func(field string) bool { return strings.Contains(strings.ToLower(field), query) })
}
