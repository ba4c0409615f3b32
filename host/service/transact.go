package service

import (
	"context"
	"errors"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// Transact runs fn as [store.Store.Update] does. The methods of bound, such as SetPolicy,
// join that transaction. If one of them fails, fn must return an error.
func (p *Plane) Transact(ctx context.Context, d store.Durability, fn func(tx store.Tx, bound *Plane) error) error {
	run := func(briefHistory bool) error {
		return p.store.Update(ctx, d, func(tx store.Tx) error {
			bound := *p
			bound.store, bound.briefHistory = joinedStore{p.store, tx}, briefHistory
			return fn(tx, &bound)
		})
	}
	// Copies of flag rules in the history must not make a change too large, or keep a
	// kill switch out of a full store.
	err := run(p.briefHistory)
	noSpace := errors.Is(err, store.ErrFull) && !errors.Is(err, store.ErrUnknown) && store.PriorityOf(ctx) == store.Critical
	if noSpace || errors.Is(err, store.ErrTooLarge) {
		return run(true)
	}
	return err
}

type joinedStore struct {
	store.Store
	tx store.Tx
}

func (s joinedStore) Update(_ context.Context, _ store.Durability, fn func(store.Tx) error) error {
	return fn(s.tx)
}

func (s joinedStore) View(_ context.Context, fn func(store.ReadTx) error) error { return fn(s.tx) }

// Flags returns a service's flags and segments, except corrupt ones.
func (p *Plane) Flags(tx store.ReadTx, service string) ([]*donav1.FlagRule, error) {
	return storedFlags(tx, service)
}

// FlagStates is Flags with each flag's FlagInfo and time of change.
func (p *Plane) FlagStates(tx store.ReadTx, service string) ([]*statev1.FlagState, error) {
	s := &Snapshot{Config: &donav1.ConfigSnapshot{}}
	err := s.readFlags(tx, service, &Snapshot{})
	states := make([]*statev1.FlagState, len(s.flags))
	for i, f := range s.flags {
		states[i] = f.state
	}
	return states, err
}

// WriteFlags sets flags and deletes existing ones, in order. The caller validates each
// with CheckFlag, and the references of the final set, since the states in between need
// not be valid.
func (p *Plane) WriteFlags(tx store.Tx, actor string, requests []*donav1.SetFlagRequest) error {
	for len(requests) > 0 {
		n := 1
		for n < len(requests) && requests[n].Rule.Service == requests[0].Rule.Service {
			n++
		}
		if err := p.writeFlags(tx, actor, "", requests[:n]...); err != nil {
			return err
		}
		requests = requests[n:]
	}
	return nil
}
