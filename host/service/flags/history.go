package flags

import (
	"bytes"
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func checkFlagNames(service, key string) error {
	return cmp.Or(refusal.Check("service", limits.Service(service)), refusal.Check("flag", limits.Name(strings.TrimPrefix(key, flagrule.SegmentPrefix))))
}

// History returns the changes of a flag or segment, newest first. Refusals: Invalid,
// NotFound (it does not exist and has no history).
func History(tx store.ReadTx, service, key string) ([]*statev1.FlagChangeRecord, error) {
	f, err := loadFlagPast(tx, service, key)
	return f.changes, err
}

// flagPast is a flag and its history.
type flagPast struct {
	current statev1.FlagState // empty if the flag is deleted or corrupt
	version uint64
	changes []*statev1.FlagChangeRecord // newest first
}

func loadFlagPast(tx store.ReadTx, service, key string) (f *flagPast, err error) {
	f = new(flagPast)
	if err := checkFlagNames(service, key); err != nil {
		return f, err
	}
	if f.version, _, err = stored.LoadOld(tx, Key(service, key), &f.current); err != nil {
		return f, err
	}
	history, err := openChangeLog(tx, service)
	if err != nil {
		return f, err
	}
	if f.changes, err = history.changes(tx, key, f.current.Rule); err == nil && f.version == 0 && len(f.changes) == 0 {
		err = errNoFlag(service, key)
	}
	return f, err
}

// Revert restores an earlier definition. It returns the new change, and notes on what
// it did to the kill switch and to server_only. Refusals: see the RPC.
func (m *Manager) Revert(ctx context.Context, actor string, req *donav1.RevertFlagRequest) (change *statev1.FlagChangeRecord, notes []string, err error) {
	if err := refusal.Check("reason", limits.Text(req.Reason, limits.ReasonLen)); err != nil {
		return nil, nil, err
	}
	err = m.Transact(store.WithPriority(ctx, store.Critical), store.Hard, func(tx store.Tx, w *Writer) error {
		f, err := loadFlagPast(tx, req.Service, req.Flag)
		if err != nil {
			return err
		}
		var set *donav1.SetFlagRequest
		if set, notes, err = f.revert(req); err != nil {
			return err
		}
		if err := checkUpdate(tx, f.current.Rule, set.Rule); err != nil {
			return err
		}
		set.DisabledByFile = f.current.DisabledByFile
		if err := w.write(actor, "revert", set); err != nil {
			return err
		}
		if f, err = loadFlagPast(tx, req.Service, req.Flag); err == nil {
			change = f.changes[0]
		}
		return err
	})
	return change, notes, err
}

// revert builds the request that performs a revert.
func (f *flagPast) revert(req *donav1.RevertFlagRequest) (set *donav1.SetFlagRequest, notes []string, err error) {
	name := flagrule.Describe(req.Flag)
	if err := checkFlagVersion(req.Flag, req.ExpectedVersion, f.version); err != nil {
		return nil, nil, err
	}
	if len(f.changes) == 0 {
		return nil, nil, refusal.New(refusal.NotFound, "%s has no history, so there is no earlier definition", name)
	}
	if req.ExpectedChange != 0 && req.ExpectedChange != f.changes[0].Number {
		return nil, nil, errChanged(req.Flag)
	}
	target, err := f.definition(name, req.To)
	if err != nil {
		return nil, nil, err
	}
	set = &donav1.SetFlagRequest{Rule: JoinDefinition(target), Info: cmp.Or(target.Info, &donav1.FlagInfo{}), Reason: req.Reason}
	if set.Rule == nil {
		return nil, nil, refusal.New(refusal.NotFound, "the rules of that definition of %s were not kept; choose another change", name)
	}
	var note string
	if set.Rule.Disabled, note = f.switchAfter(req, set.Rule.Disabled); note != "" {
		notes = append(notes, name+" "+note)
	}
	info := f.current.Info
	if f.current.Rule == nil {
		info = latestInfo(f.changes)
	}
	switch {
	case info.GetServerOnly() && !set.Info.ServerOnly:
		set.Info.ServerOnly, notes = true, append(notes, name+" stays server-only; a revert never shows a flag to browsers")
	case !info.GetServerOnly() && set.Info.ServerOnly:
		notes = append(notes, name+" is now server-only, as in the restored definition")
	}
	if proto.Equal(f.current.Rule, set.Rule) && sameInfo(f.current.Info, set.Info) {
		return nil, nil, refusal.New(refusal.Precondition, "nothing to revert: %s", cmp.Or(strings.Join(notes, "; "), name+" already has that definition"))
	}
	return set, notes, nil
}

// switchAfter decides whether a revert leaves the flag disabled. The rules of a disabled definition
// may never have served, so they apply only on request, as does enabling a flag.
func (f *flagPast) switchAfter(req *donav1.RevertFlagRequest, restoredOff bool) (disabled bool, note string) {
	last := f.current.Rule
	if last == nil { // deleted or corrupt
		last = cmp.Or(f.changes[0].After, f.changes[0].Before).GetScalars()
	}
	mayDisable := !req.KeepEnabled || f.current.Rule == nil
	switch {
	case last.GetDisabled() == restoredOff:
		return restoredOff, ""
	case restoredOff && mayDisable:
		return true, "is now disabled, as in the restored definition"
	case restoredOff:
		return false, "stays enabled; to disable it, use its switch or dona flag set --disabled"
	case req.Enable:
		return false, "is enabled again"
	}
	return true, "stays disabled; to enable it, use its switch or dona flag set --disabled=false"
}

// definition finds the definition after a change or, if to is nil, the previous one.
func (f *flagPast) definition(name string, to *uint64) (*statev1.FlagDefinition, error) {
	if latest := f.changes[0]; to == nil {
		previous, now := latest.Before, splitDefinition(f.current.Rule, nil)
		if !proto.Equal(now.GetScalars(), latest.After.GetScalars()) || !bytes.Equal(now.GetListsSha256(), latest.After.GetListsSha256()) {
			previous = latest.After // the flag is corrupt, or a host without history changed it
		}
		if previous == nil {
			return nil, refusal.New(refusal.NotFound, "change %d of %s has no earlier definition; choose another change, or delete it", latest.Number, name)
		}
		return previous, nil
	}
	var found *statev1.FlagDefinition
	for _, c := range f.changes {
		switch {
		case c.Number == *to && c.Action == "delete":
			return nil, refusal.New(refusal.NotFound, "change %d deleted %s; choose another change", *to, name)
		case c.Number == *to:
			found = cmp.Or(c.After, found)
		case c.Number-1 == *to:
			found = c.Before
		}
	}
	if found == nil {
		return nil, refusal.New(refusal.NotFound, "the history of %s has no definition after change %d", name, *to)
	}
	return found, nil
}

// DeleteHistory deletes the changes of a flag or segment. Refusals: Invalid, NotFound.
func (m *Manager) DeleteHistory(ctx context.Context, actor string, req *donav1.DeleteFlagHistoryRequest) error {
	if err := cmp.Or(checkFlagNames(req.Service, req.Flag), refusal.Check("reason", limits.Text(req.Reason, limits.ReasonLen))); err != nil {
		return err
	}
	return m.store.Update(store.WithPriority(ctx, store.Critical), store.Hard, func(tx store.Tx) error {
		history, err := openChangeLog(tx, req.Service)
		if err != nil {
			return err
		}
		if history.latestNumber(req.Flag) == 0 {
			return refusal.New(refusal.NotFound, "%s of service %s has no history", flagrule.Describe(req.Flag), req.Service)
		}
		if err := history.delete(tx, req.Flag); err != nil {
			return err
		}
		return m.audit.Append(tx, req.Service, audit.Entry{Kind: "flag.history.delete", Actor: actor, Detail: map[string]string{"flag": req.Flag, "reason": req.Reason}})
	})
}
