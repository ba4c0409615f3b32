package flags

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A Writer changes flags in one transaction.
type Writer struct {
	manager      *Manager
	tx           store.Tx
	briefHistory bool // see Transact
}

// Transact runs fn as [store.Store.Update] does. If w fails, fn must return an error.
func (m *Manager) Transact(ctx context.Context, d store.Durability, fn func(tx store.Tx, w *Writer) error) error {
	run := func(briefHistory bool) error {
		return m.store.Update(ctx, d, func(tx store.Tx) error {
			return fn(tx, &Writer{manager: m, tx: tx, briefHistory: briefHistory})
		})
	}
	// Copies of flag rules in the history must not make a change too large, or keep a
	// kill switch out of a full store.
	err := run(false)
	noSpace := errors.Is(err, store.ErrFull) && !errors.Is(err, store.ErrUnknown) && store.PriorityOf(ctx) == store.Critical
	if noSpace || errors.Is(err, store.ErrTooLarge) {
		return run(true)
	}
	return err
}

// Write sets flags and deletes existing ones, in order. The caller validates each
// with Check, and the references of the final set, since the states in between need
// not be valid.
func (w *Writer) Write(actor string, requests []*donav1.SetFlagRequest) error {
	for len(requests) > 0 {
		n := 1
		for n < len(requests) && requests[n].Rule.Service == requests[0].Rule.Service {
			n++
		}
		if err := w.write(actor, "", requests[:n]...); err != nil {
			return err
		}
		requests = requests[n:]
	}
	return nil
}

// write is the only writer of flags. The requests are for one service. If action
// is empty, it is derived from each change.
func (w *Writer) write(actor, action string, requests ...*donav1.SetFlagRequest) error {
	tx, service := w.tx, requests[0].Rule.Service
	keys := make([]string, len(requests))
	for i, req := range requests {
		keys[i] = Key(service, req.Rule.Flag)
	}
	_, fetchErr := tx.GetMany(keys...)
	history, err := openChangeLog(tx, service)
	if err := cmp.Or(fetchErr, err); err != nil {
		return err
	}
	var edits []Edit
	for i, req := range requests {
		old, key := new(statev1.FlagState), req.Rule.Flag
		version, corrupt, err := stored.LoadOld(tx, keys[i], old)
		if err == nil && corrupt { // repairing a flag must not show it to browsers
			var changes []*statev1.FlagChangeRecord
			changes, err = history.changes(tx, key, nil)
			old.Info = latestInfo(changes)
		}
		if err != nil {
			return err
		}
		next := &statev1.FlagState{
			Rule: req.Rule, Info: cmp.Or(req.Info, old.Info), ChangedMs: tx.Now().UnixMilli(), LastChange: max(old.LastChange, history.latestNumber(key)) + 1,
			DisabledByFile: req.Rule.Disabled && req.DisabledByFile,
		}
		sameDefinition := !req.Delete && proto.Equal(old.Rule, next.Rule) && sameInfo(old.Info, next.Info)
		if sameDefinition && old.DisabledByFile { // it becomes a kill switch, which leaves nothing to revert
			next.ChangedMs, next.LastChange = old.ChangedMs, old.LastChange
			if err := w.put(actor, "update", old, next, corrupt); err != nil {
				return err
			}
			continue
		}
		edit := Edit{Action: cmp.Or(action, "update"), Reason: req.Reason, Before: old.Rule, After: req.Rule}
		if corrupt {
			edit.Before = &donav1.FlagRule{Service: service, Flag: key}
		}
		if version == 0 {
			edit.Action = cmp.Or(action, "create")
		}
		if req.Delete {
			edit.Action, edit.After = "delete", nil
			err = w.delete(actor, old, next, corrupt)
		} else {
			err = w.put(actor, edit.Action, old, next, corrupt)
		}
		if err != nil {
			return err
		}
		if err := history.add(tx, key, !w.briefHistory, &statev1.FlagChangeRecord{
			Number: next.LastChange, UnixMs: next.ChangedMs, Actor: actor, Reason: req.Reason, Action: edit.Action,
			Before: splitDefinition(old.Rule, old.Info), After: splitDefinition(edit.After, next.Info),
		}); err != nil {
			return err
		}
		edits = append(edits, edit)
	}
	if err := history.trim(tx); err != nil || w.manager.Observer == nil || len(edits) == 0 {
		return err
	}
	return w.manager.Observer.FlagsChanged(tx, service, actor, edits)
}

func (w *Writer) put(actor, action string, old, next *statev1.FlagState, damaged bool) error {
	tx, rule := w.tx, next.Rule
	if err := store.Save(tx, Key(rule.Service, rule.Flag), next); err != nil {
		return err
	}
	if err := tx.IndexPut(Index(rule.Service), rule.Flag, 0); err != nil {
		return err
	}
	c := Change{Before: old.Rule, After: rule, Corrupt: damaged}
	if old.Rule != nil || damaged {
		c.Urgent = switchesOff(old.Rule, rule)
	}
	if err := w.manager.services.Touch(tx, rule.Service, c); err != nil {
		return err
	}
	return w.manager.audit.Append(tx, rule.Service, audit.Entry{Kind: "flag.set", Actor: actor, Detail: changeDetail(action, old, next)})
}

// switchesOff reports whether an update is a kill switch: it disables the flag, or
// removes its percentage or all of its targeting rules. Any change to an extended flag
// can be one, through a default, a prerequisite or a negation.
func switchesOff(old, next *donav1.FlagRule) bool {
	return next.Disabled || old.GetExtended() || next.Extended ||
		old.GetRolloutPercent()+old.GetRolloutFraction() > 0 && next.RolloutPercent+next.RolloutFraction == 0 ||
		len(old.GetTargeting()) > 0 && len(next.Targeting) == 0
}

func (w *Writer) delete(actor string, old, next *statev1.FlagState, damaged bool) error {
	tx, rule := w.tx, next.Rule
	if err := tx.Delete(Key(rule.Service, rule.Flag)); err != nil {
		return err
	}
	if err := tx.IndexDelete(Index(rule.Service), rule.Flag); err != nil {
		return err
	}
	if err := forgetExposures(tx, rule.Service, rule.Flag); err != nil {
		return err
	}
	if err := w.manager.services.Touch(tx, rule.Service, Change{Before: old.Rule, Corrupt: damaged, Urgent: true}); err != nil {
		return err
	}
	return w.manager.audit.Append(tx, rule.Service, audit.Entry{Kind: "flag.delete", Actor: actor, Detail: map[string]string{"flag": rule.Flag}})
}
