// Package members lists the gateways and external checkers, and raises an alarm for one that
// disappears without shutting down. Package api calls [Registry], and every host runs a [Monitor].
// Package admission calls [Environments].
//
// It reads the registrations that packages pool and healthcheck store, which hosts of every release
// renew, and never changes them.
package members

import (
	"context"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	running = controlplanev1.Member_STATE_RUNNING
	stopped = controlplanev1.Member_STATE_STOPPED
	silent  = controlplanev1.Member_STATE_SILENT
	missing = controlplanev1.Member_STATE_MISSING
)

// maxAudited limits the names in one audit entry.
const maxAudited = 100

// A Registry serves the members of a store. It is safe for concurrent use.
type Registry struct {
	Store   store.Store
	Actions store.Store // for writes with an audit entry
	Audit   *audit.Log
}

// List returns the gateways and then the checkers, each by ID.
func (r Registry) List(ctx context.Context) (list []*controlplanev1.Member, err error) {
	err = r.Store.View(ctx, func(tx store.ReadTx) error {
		all, err := loadAll(tx)
		list = nil
		for _, m := range listed(all) {
			list = append(list, m.message(tx.Now()))
		}
		return err
	})
	return list, err
}

func listed(all []*member) []*member {
	return slices.DeleteFunc(slices.Clone(all), func(m *member) bool { return m.Forgotten })
}

func (m *member) state(now time.Time) controlplanev1.Member_State {
	switch {
	case m.Stopped:
		return stopped
	case m.Missing:
		return missing
	case m.silence(now) >= silentAfter:
		return silent
	}
	return running
}

func (m *member) message(now time.Time) *controlplanev1.Member {
	return &controlplanev1.Member{
		Kind: m.Kind, Id: m.Id, InstanceId: m.InstanceId, Version: m.Version, Zone: m.Zone,
		State: m.state(now), SeenAt: timestamppb.New(time.UnixMilli(m.SeenMs)),
	}
}

// Forget removes silent and missing members from the list: those with these IDs, or all if there
// are none. Errors: NotFound, Precondition.
func (r Registry) Forget(ctx context.Context, actor string, ids []string) (forgotten []*controlplanev1.Member, err error) {
	err = r.Actions.Update(ctx, store.Hard, func(tx store.Tx) error {
		forgotten = nil
		all, err := loadAll(tx)
		if err != nil {
			return err
		}
		selected, err := selectAbsent(listed(all), ids, tx.Now())
		if err != nil || len(selected) == 0 {
			return err
		}
		var names []string
		for _, m := range selected {
			forgotten = append(forgotten, m.message(tx.Now()))
			names = append(names, m.name())
			m.markSilent()
			m.Forgotten = true
			if err := save(tx, m.MemberRecord); err != nil {
				return err
			}
		}
		entry := audit.Entry{Kind: "pool.forget", Actor: actor, Detail: map[string]string{
			"count": strconv.Itoa(len(names)), "members": audit.Value(names[:min(len(names), maxAudited)]),
		}}
		return r.Audit.Append(tx, audit.PoolChain, entry)
	})
	return forgotten, err
}

// Absent reports whether a member in this state can be forgotten.
func Absent(state controlplanev1.Member_State) bool { return state == silent || state == missing }

func selectAbsent(all []*member, ids []string, now time.Time) (selected []*member, err error) {
	known, absent := map[string]bool{}, map[string]bool{}
	for _, m := range all {
		state := m.state(now)
		known[m.Id] = true
		absent[m.Id] = absent[m.Id] || state != running
		wanted := len(ids) == 0 || slices.Contains(ids, m.Id)
		if wanted && Absent(state) {
			selected = append(selected, m)
		}
	}
	for _, id := range ids {
		switch {
		case !known[id]:
			return nil, refusal.New(refusal.NotFound, "no gateway or checker has the ID %s", limits.Brief(id))
		case !absent[id]:
			return nil, refusal.New(refusal.Precondition, "%s is running and has no alarm", limits.Brief(id))
		}
	}
	return selected, nil
}

// Heartbeat persists that a checker is running or has shut down. Errors: Precondition.
func (r Registry) Heartbeat(ctx context.Context, req *controlplanev1.CheckerHeartbeatRequest) error {
	ctx = store.WithPriority(ctx, store.Critical) // a full store must not make it look missing
	return r.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		next := &statev1.MemberRecord{
			Kind: checker, Id: req.CheckerId, InstanceId: req.InstanceId, Version: req.Version, Process: req.Process,
			SeenMs: tx.Now().UnixMilli(), Stopped: req.Stopping,
		}
		last := new(statev1.MemberRecord)
		if err := corruption.LoadOrEmpty(tx, recordKey(nameOf(next)), last); err != nil {
			return err
		}
		sameProcess := last.Process == next.Process
		if sameProcess && last.Stopped {
			return nil // the shutdown has overtaken this heartbeat
		}
		replaced := !sameProcess && !last.Stopped && next.SeenMs-last.SeenMs < silentAfter.Milliseconds()
		if next.Stopped && replaced {
			return nil // another process has the ID by now
		}
		if last.Id == "" { // the limit of registrations also limits these records
			if err := requireRegistration(tx, req.CheckerId); err != nil {
				return err
			}
		}
		return save(tx, next)
	})
}

func requireRegistration(tx store.ReadTx, id string) error {
	registration, err := loadChecker(tx, id)
	if err == nil && registration == nil {
		return refusal.New(refusal.Precondition, "the checker is not registered or its registration expired; register again")
	}
	return err
}
