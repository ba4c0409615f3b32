package members

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	environmentsKey = "pool/environments" // package pool also writes it, for a configured environment

	rereadAfter = 2 * time.Second
	// earlierMembersFor limits the time in which an earlier member may add its environment, because
	// its ID could be given to a new member of another one.
	earlierMembersFor = 7 * 24 * time.Hour

	environmentFix = "set cluster.environment in the pool configuration"
)

// Environments admits gateways and checkers while no environment is configured. The first member
// decides which one the pool serves. A pool that had members before that was recorded keeps
// serving theirs. It is safe for concurrent use.
type Environments struct {
	store   store.Store
	log     hclog.Logger
	latest  atomic.Pointer[served] // nil before the first member's call
	reading chan struct{}          // one slot, held during an update of latest
}

// served is the record as it was read last. It is immutable.
type served struct {
	*statev1.PoolEnvironments
	at time.Time
}

// NewEnvironments registers the source of its alarm. alarms may be nil.
func NewEnvironments(st store.Store, alarms *alarm.Set, log hclog.Logger) *Environments {
	e := &Environments{store: store.Prioritized(st, store.Critical), log: log, reading: make(chan struct{}, 1)}
	if alarms != nil {
		alarms.Poll("environment", e.alarms)
	}
	return e
}

// Admit returns a refusal unless the pool serves a member's environment. A member of an
// environment that this host knows to be served is admitted even if the store is unavailable.
func (e *Environments) Admit(ctx context.Context, id identity.ID) error {
	name := kindNames[checker] + "/" + id.Name
	if id.Kind == identity.Worker {
		name = kindNames[gateway] + "/" + id.Name
	}
	known := e.latest.Load()
	if !known.settles(name) {
		if err := e.update(ctx, name, id.Environment); err != nil && !known.has(id.Environment) {
			return err
		}
		known = e.latest.Load()
	}
	if known.has(id.Environment) {
		return nil
	}
	return refusal.New(refusal.Denied, "this identity belongs to environment %s, but this pool serves %s; to change that, %s",
		id.Environment, strings.Join(known.Environments, " and "), environmentFix)
}

// Overrule is called instead of Admit while an environment is configured. It ends the alarm, and
// makes a later Admit read the record, which that configuration may have replaced.
func (e *Environments) Overrule() {
	if known := e.latest.Load(); known != nil && !known.at.IsZero() {
		e.latest.Store(&served{PoolEnvironments: known.PoolEnvironments})
	}
}

func (s *served) has(environment string) bool {
	return s != nil && slices.Contains(s.Environments, environment)
}

// settles reports whether a member's call needs no access to the store.
func (s *served) settles(name string) bool {
	return s != nil && time.Since(s.at) < rereadAfter && !slices.Contains(s.EarlierMembers, name)
}

// update reads the record, and writes it if this member's call changes it.
func (e *Environments) update(ctx context.Context, name, environment string) error {
	select {
	case e.reading <- struct{}{}:
	default:
		if e.latest.Load().has(environment) {
			return nil // only one admitted call waits for a slow store
		}
		select {
		case e.reading <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() { <-e.reading }()
	known := e.latest.Load()
	var next *statev1.PoolEnvironments
	var changed bool
	err := e.store.View(ctx, func(tx store.ReadTx) (err error) {
		next, changed, err = afterCall(tx, known, name, environment)
		return err
	})
	if err == nil && changed {
		err = e.store.Update(ctx, store.Hard, func(tx store.Tx) (err error) {
			next, changed, err = afterCall(tx, known, name, environment)
			if err != nil || !changed {
				return err
			}
			return store.Save(tx, environmentsKey, next)
		})
	}
	if err != nil {
		if known != nil {
			e.latest.Store(&served{known.PoolEnvironments, time.Now()})
		}
		return err
	}
	if known == nil || !slices.Equal(known.Environments, next.Environments) {
		e.log.Info("no environment is configured, so the pool serves that of its first members", "environments", next.Environments)
	}
	e.latest.Store(&served{next, time.Now()})
	return nil
}

// afterCall returns the record as a member's call leaves it. known, which may be nil, replaces a
// record that is lost or corrupt.
func afterCall(tx store.ReadTx, known *served, name, environment string) (next *statev1.PoolEnvironments, changed bool, err error) {
	stored := new(statev1.PoolEnvironments)
	_, err = store.Load(tx, environmentsKey, stored)
	corrupt := errors.Is(err, store.ErrDamaged)
	switch {
	case corrupt && known == nil:
		return nil, false, refusal.New(refusal.Precondition, "the record of the pool's environment is corrupt; %s", environmentFix)
	case corrupt:
		stored.Reset()
	case err != nil:
		return nil, false, err
	}
	switch {
	case len(stored.Environments) > 0:
		next = proto.CloneOf(stored)
	case known != nil:
		next = proto.CloneOf(known.PoolEnvironments)
	default:
		if next, err = firstRecord(tx, environment); err != nil {
			return nil, false, err
		}
	}
	if tx.Now().Sub(time.UnixMilli(next.CreatedMs)) > earlierMembersFor {
		next.EarlierMembers = nil
	}
	if at := slices.Index(next.EarlierMembers, name); at >= 0 {
		next.EarlierMembers = slices.Delete(next.EarlierMembers, at, at+1)
		next.Environments = append(next.Environments, environment)
		slices.Sort(next.Environments)
		next.Environments = slices.Compact(next.Environments)
	}
	return next, !proto.Equal(stored, next), nil
}

func firstRecord(tx store.ReadTx, environment string) (*statev1.PoolEnvironments, error) {
	record := &statev1.PoolEnvironments{Environments: []string{environment}, CreatedMs: tx.Now().UnixMilli()}
	all, err := loadAll(tx)
	for _, m := range listed(all) {
		record.EarlierMembers = append(record.EarlierMembers, m.name())
	}
	return record, err
}

// alarms reports a pool with several environments. Only members' calls refresh the record, so
// the hosts that have members report it.
func (e *Environments) alarms() []alarm.Alarm {
	known := e.latest.Load()
	if known == nil || len(known.Environments) < 2 || time.Since(known.at) > missingAfter {
		return nil
	}
	text := fmt.Sprintf("gateways and checkers of the environments %s all receive this pool's proxy credentials; to serve only one, %s",
		strings.Join(known.Environments, " and "), environmentFix)
	return []alarm.Alarm{{ID: "several", Text: text}}
}
