package pool

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/state/corruption"
	"github.com/dodona-project/dodona/host/pool/health"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
)

// applyOutcomes updates the health of a worker's proxies from its traffic, and schedules
// early checks of those that failed.
func (p *Pool) applyOutcomes(tx store.Tx, have *published, worker string, outcomes []*controlplanev1.Outcome) error {
	evidence := health.Weigh(outcomes)
	if p.o.Checks == nil || len(evidence) == 0 {
		return nil
	}
	var entries []store.Entry
	for _, id := range slices.Sorted(maps.Keys(evidence)) {
		if id != "" && len(id) < store.MaxKeyLen/2 {
			entries = append(entries, store.Entry{Member: id})
		}
	}
	if err := store.Fetch(tx, entries, proxyKey, healthKey); err != nil {
		return err
	}
	proxies, err := loadProxies(tx, entries)
	if err != nil {
		return err
	}
	recheck := map[string][]string{}
	for _, proxy := range proxies {
		u, ok := have.config.Upstream(proxy.Upstream)
		// Without checks, nothing would restore a proxy that gets no traffic.
		if !ok || !have.checks(u, basicScope) && !have.checks(u, targetScope) && !have.checks(u, egressScope) || !checked(proxy.State) || proxy.Owner != worker && !u.Shared {
			continue
		}
		recheck[u.Name] = append(recheck[u.Name], proxy.Id)
		if err := p.applyEvidence(tx, have.admissionOf(u), proxy, worker, evidence[proxy.Id]); err != nil {
			return err
		}
	}
	for upstream, ids := range recheck {
		if err := p.o.Checks.Hurry(tx, CheckPlane, scopeOf(upstream, basicScope), ids); err != nil {
			return err
		}
	}
	return nil
}

func (p *Pool) applyEvidence(tx store.Tx, a admission, proxy *statev1.ProxyState, worker string, e health.Evidence) error {
	h := health.Proxy{State: proxy.State, Health: &statev1.ProxyHealth{}}
	if err := corruption.LoadOrEmpty(tx, healthKey(proxy.Id), h.Health); err != nil {
		return err
	}
	now := tx.Now().UnixMilli()
	switch {
	case e.Ejected != nil:
		h = health.Eject(h, now, e.Ejected, ejectionReason(worker, e.Ejected))
	case e.Restored:
		h = health.Restore(h, now)
	case e.Failing && proxy.State == ownership.Available:
		if braked, err := p.o.Checks.Braked(tx, CheckPlane, scopeOf(proxy.Upstream, basicScope)); err != nil || braked {
			return err
		}
		h = health.Doubt(h)
		h.Health.LastError = "a worker reported connection failures"
	default:
		return nil
	}
	if err := store.Save(tx, healthKey(proxy.Id), h.Health); err != nil {
		return err
	}
	return p.found(tx, a, proxy, h, "", now)
}

func ejectionReason(worker string, o *controlplanev1.Outcome) string {
	cause := strings.TrimPrefix(o.ErrorClass.String(), "ERROR_CLASS_")
	if o.Status != 0 {
		cause = fmt.Sprint("status ", o.Status)
	}
	return fmt.Sprintf("ejected by %s after failed requests (%s)", worker, cause)
}

// logStateChange is called with committed records, whichever host wrote them.
func (p *Pool) logStateChange(old, next *statev1.ProxyState) {
	if old.State == next.State {
		if next.State == ownership.Available && old.LastError != next.LastError && len(old.DeniedRoutings)+len(next.DeniedRoutings) > 0 {
			p.log.Info("proxy exclusions changed", "proxy", next.Id, "upstream", next.Upstream, "address", address(next), "reason", cmp.Or(next.LastError, "no longer excluded"))
		}
		return
	}
	log := p.log.Info
	if old.State == ownership.New && next.State == ownership.Available && next.LastError == "" || next.State == ownership.Extracted {
		log = p.log.Debug // routine, and thousands at a time
	}
	args := []any{"proxy", next.Id, "upstream", next.Upstream, "address", address(next),
		"from", strings.TrimPrefix(old.State.String(), "STATE_"), "to", strings.TrimPrefix(next.State.String(), "STATE_")}
	if next.LastError != "" && (next.State != ownership.Available || len(next.DeniedRoutings) > 0) {
		args = append(args, "reason", next.LastError)
	}
	log("proxy state changed", args...)
}
