package pool

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/pool/health"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
)

// TakeOutcomes admits one batch of outcomes and returns the sequence that is accepted.
// Outcomes are at least once: a new session may bring them again. Refusals:
// Precondition, Aborted, AlreadyExists.
func (p *Pool) TakeOutcomes(ctx context.Context, b *controlplanev1.OutcomeBatch) (accepted uint64, err error) {
	_, err = p.TakeOutcomeBatches(ctx, []*controlplanev1.OutcomeBatch{b})
	return b.Sequence, err
}

// TakeOutcomeBatches is TakeOutcomes for one or more batches of one session, in one transaction.
// It returns how many it accepted before the first that it rejected.
func (p *Pool) TakeOutcomeBatches(ctx context.Context, batches []*controlplanev1.OutcomeBatch) (taken int, err error) {
	digests, err := digestsOf(batches)
	if err != nil {
		return 0, err
	}
	worker, session := batches[0].WorkerId, batches[0].SessionId
	var fresh []*controlplanev1.Outcome
	var rejected error
	err = p.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		taken, fresh, rejected = 0, fresh[:0], nil
		if _, err := tx.GetMany(append(crewKeys(worker), outcomesKey(worker))...); err != nil {
			return err
		}
		_, config, err := p.current(tx, worker, session)
		if err != nil {
			return err
		}
		fence := new(statev1.WorkerOutcomes)
		if err := corruption.LoadOrEmpty(tx, outcomesKey(worker), fence); err != nil {
			return err
		}
		moved := false
		for i, b := range batches {
			var replay bool
			if replay, rejected = ownership.Outcomes(fence, session, b.Sequence, digests[i]); rejected != nil {
				break
			}
			if !replay {
				fresh, moved = append(fresh, b.Outcomes...), true
			}
			taken++
		}
		if !moved {
			return nil
		}
		if err := store.Save(tx, outcomesKey(worker), fence); err != nil {
			return err
		}
		return p.applyOutcomes(tx, config, worker, fresh)
	})
	if err != nil {
		p.metrics.reported(err)
		return 0, err
	}
	if len(fresh) > 0 {
		p.traffic.add(worker, fresh)
	}
	p.metrics.reported(rejected)
	return taken, rejected
}

func digestsOf(batches []*controlplanev1.OutcomeBatch) (digests [][]byte, err error) {
	var encoded []byte
	for _, b := range batches {
		if encoded, err = (proto.MarshalOptions{Deterministic: true}).MarshalAppend(encoded[:0], b); err != nil {
			return nil, err
		}
		digest := sha256.Sum256(encoded)
		digests = append(digests, digest[:])
	}
	return digests, nil
}

// applyOutcomes updates the health of a worker's proxies from its traffic, and schedules
// early checks of those that failed.
func (p *Pool) applyOutcomes(tx store.Tx, have *published, worker string, outcomes []*controlplanev1.Outcome) error {
	evidence, suspended := health.Weigh(outcomes), p.exits.add(outcomes, tx.Now().UnixMilli())
	if p.o.Checks == nil || len(evidence)+len(suspended) == 0 {
		return nil
	}
	ids := slices.AppendSeq(slices.Collect(maps.Keys(evidence)), maps.Keys(suspended))
	slices.Sort(ids)
	var entries []store.Entry
	for _, id := range slices.Compact(ids) {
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
		a := have.admissionOf(u)
		e, failed := evidence[proxy.Id]
		if failed {
			recheck[u.Name] = append(recheck[u.Name], proxy.Id)
		}
		if o := p.exits.secondSite(proxy, a, suspended[proxy.Id]); o != nil && e == (health.Evidence{}) {
			err = p.ejectDeadExit(tx, a, proxy, o)
		} else if failed {
			err = p.applyEvidence(tx, a, proxy, worker, e)
		}
		if err != nil {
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
	return fmt.Sprintf("ejected by %s after failed requests (%s)", worker, causeOf(o))
}

func causeOf(o *controlplanev1.Outcome) string {
	if o.Status != 0 {
		return fmt.Sprint("status ", o.Status)
	}
	return strings.TrimPrefix(o.ErrorClass.String(), "ERROR_CLASS_")
}

// logStateChange is called with committed records, whichever host wrote them.
func (p *Pool) logStateChange(old, next *statev1.ProxyState) {
	if old.State == next.State {
		affected := restricted(old) || restricted(next)
		if next.State == ownership.Available && old.LastError != next.LastError && affected {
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
	if next.LastError != "" && (next.State != ownership.Available || restricted(next)) {
		args = append(args, "reason", next.LastError)
	}
	log("proxy state changed", args...)
}
