package pool

import (
	"context"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// UpdateProxy disables, enables or removes a proxy. Refusals: Invalid, NotFound,
// Precondition.
func (p *Pool) UpdateProxy(ctx context.Context, actor string, req *controlplanev1.UpdateProxyRequest) (result *controlplanev1.ProxyStatus, err error) {
	if err := refusal.Check("proxy_id", limits.ID(req.ProxyId)); err != nil {
		return nil, err
	}
	action, known := controlplanev1.UpdateProxyRequest_Action_name[int32(req.Action)]
	if !known || req.Action == controlplanev1.UpdateProxyRequest_ACTION_UNSPECIFIED {
		return nil, refusal.Field("action", "must be DISABLE, ENABLE or REMOVE, got %d", req.Action)
	}
	err = p.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		proxy, err := loadProxy(tx, req.ProxyId)
		switch {
		case err != nil:
			return err
		case proxy == nil:
			return refusal.New(refusal.NotFound, "proxy %s not found", req.ProxyId)
		case proxy.State == ownership.Extracted:
			return refusal.New(refusal.Precondition, "proxy %s is extracted and no longer belongs to the pool", req.ProxyId)
		}
		before := proxy.State
		switch req.Action {
		case controlplanev1.UpdateProxyRequest_ACTION_DISABLE:
			err = p.disable(tx, proxy, actor)
		case controlplanev1.UpdateProxyRequest_ACTION_ENABLE:
			err = enable(tx, proxy)
		default:
			err = expireProxies(tx, []*statev1.ProxyState{proxy}, "removed by an operator")
		}
		if err != nil {
			return err
		}
		have, err := p.lookUp(tx)
		if err != nil {
			return err
		}
		if result, err = status(tx, have, proxy, nil, nil); err != nil || proxy.State == before {
			return err
		}
		return p.o.Audit.Append(tx, audit.PoolChain, audit.Entry{Kind: "pool.proxy", Actor: actor, Detail: map[string]string{
			"proxy_id": proxy.Id, "action": strings.TrimPrefix(action, "ACTION_"),
		}})
	})
	return result, err
}

func (p *Pool) disable(tx store.Tx, proxy *statev1.ProxyState, actor string) error {
	old := clone(proxy)
	ownership.Disable(proxy)
	if err := saveProxy(tx, old, proxy); err != nil || proxy.Owner == "" {
		return err
	}
	c, err := loadCrew(tx, proxy.Owner)
	if err != nil {
		return err
	}
	if _, draining := ownership.Ticket(c.drains, proxy.Id); !draining {
		_, err = p.drain(tx, c, []*statev1.ProxyState{proxy}, "disabled", actor)
	}
	return err
}

func enable(tx store.Tx, proxy *statev1.ProxyState) error {
	switch proxy.State {
	case ownership.Expired:
		return refusal.New(refusal.Precondition, "proxy %s has expired or was removed; list or import it again", proxy.Id)
	case ownership.Disabled:
		old := clone(proxy)
		proxy.State = ownership.New
		return saveProxy(tx, old, proxy)
	}
	return nil
}

// expireProxies takes proxies out of every snapshot. Their owners become holders, so
// requests in flight finish. An empty reason keeps the last error.
func expireProxies(tx store.Tx, proxies []*statev1.ProxyState, reason string) error {
	workers, err := loadUsers(tx, proxies)
	if err != nil {
		return err
	}
	var epoch uint64
	drainsChanged := map[string]bool{} // has every affected worker
	for _, proxy := range proxies {
		if proxy.State == ownership.Expired {
			continue
		}
		if owner := proxy.Owner; owner != "" {
			drainsChanged[owner] = ownership.Drop(workers[owner].drains, proxy.Id) || drainsChanged[owner]
			if epoch == 0 {
				if epoch, err = nextEpoch(tx); err != nil {
					return err
				}
			}
		}
		old := clone(proxy)
		ownership.Expire(proxy, epoch, tx.Now().UnixMilli())
		if reason != "" {
			proxy.LastError, proxy.ImportedUntilMs = reason, 0
		}
		if err := saveProxy(tx, old, proxy); err != nil {
			return err
		}
	}
	for id, changed := range drainsChanged {
		if changed {
			if err := workers[id].saveDrains(tx); err != nil {
				return err
			}
		}
		if err := touch(tx, id); err != nil {
			return err
		}
	}
	return nil
}
