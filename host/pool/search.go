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
	var resp *controlplanev1.ListProxiesResponse
	err = p.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		have, err := p.lookUp(tx)
		if err != nil {
			return err
		}
		uses, err := p.readUses(tx, have)
		if err != nil {
			return err
		}
		var page []*statev1.ProxyState
		resp, page = searchPage(all, filterOf(req, state, uses), at, size)
		if resp.Proxies, err = p.statuses(tx, have, page); err != nil {
			return err
		}
		uses.describe(resp.Proxies, page)
		return nil
	})
	return resp, err
}

func filterOf(req *controlplanev1.ListProxiesRequest, state controlplanev1.ProxyStatus_State, uses *useMap) func(*statev1.ProxyState) bool {
	query := strings.ToLower(strings.TrimSpace(req.Query))
	return func(s *statev1.ProxyState) bool {
		switch {
		case req.Upstream != "" && s.Upstream != req.Upstream:
			return false
		case state != 0 && s.State != state:
			return false
		case query != "" && !matchesQuery(s, uses.avoided.Sites(s.Id), query):
			return false
		case req.Use == 0:
			return true
		}
		use, _ := uses.of(s)
		return use == req.Use
	}
}

// searchPage returns one page of the matches, and a response with their total and the next token.
func searchPage(all stock, matches func(*statev1.ProxyState) bool, at pagePlace, size int) (resp *controlplanev1.ListProxiesResponse, page []*statev1.ProxyState) {
	resp = &controlplanev1.ListProxiesResponse{}
	after := &statev1.ProxyState{ExpiresMs: int64(at.score), Id: at.id}
	for _, upstream := range slices.Sorted(maps.Keys(all)) {
		for _, s := range all[upstream] {
			if !matches(s) {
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
	return resp, page
}

// matchesQuery takes the sites that have banned the proxy, and a query in lower case.
func matchesQuery(s *statev1.ProxyState, banning []string, query string) bool {
	scheme := strings.TrimPrefix(protocolOf(s).String(), "PROTOCOL_")
	address := scheme + "://" + net.JoinHostPort(s.Host, strconv.Itoa(int(s.Port)))
	fields := slices.Concat([]string{s.Id, address, s.EgressIp, s.Owner, s.Upstream}, banning, s.DeniedSites)
	return slices.ContainsFunc(fields, func(field string) bool { return strings.Contains(strings.ToLower(field), query) })
}
