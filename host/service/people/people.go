// Package people writes an audit entry when a service's mTLS port has admitted a person. It relies on
// the endpoints' heartbeats, which package api passes on, because a person can connect with any TLS
// client, and need not report anything.
package people

import (
	"context"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/spec/person"
)

const (
	// An access gets an entry after a pause of this length, and otherwise every repeatAfter.
	pause       = time.Minute
	repeatAfter = 15 * time.Minute
	// memory outlasts the minute for which an endpoint repeats an access.
	memory = 3 * time.Minute

	// These limit what one service can make a host keep and write.
	maxVisits  = 2000
	maxPending = 2000

	retryInterval = 2 * time.Second
)

// An Endpoint is a server that reports people.
type Endpoint struct {
	Service, ID string
	Actor       string // its identity
}

// A Recorder is safe for concurrent use. A nil Recorder records nothing.
type Recorder struct {
	store  store.Store
	audit  *audit.Log
	logger hclog.Logger
	wake   chan struct{}

	mu      sync.Mutex
	visits  map[string]map[visitor]visit // by service
	pending map[string][]audit.Entry     // likewise
}

type visitor struct{ person, endpoint string }

type visit struct {
	recorded, latest time.Time // of the person's accesses
	heard            time.Time // when the endpoint last reported it
}

// New returns a Recorder, which writes nothing until Run.
func New(st store.Store, log *audit.Log, logger hclog.Logger) *Recorder {
	return &Recorder{
		store: st, audit: log, logger: logger, wake: make(chan struct{}, 1),
		visits: map[string]map[visitor]visit{}, pending: map[string][]audit.Entry{},
	}
}

// Note takes the people of a heartbeat, each with the milliseconds since their access. It does not
// consult the sharing rule, because an endpoint may still apply an earlier one.
func (r *Recorder) Note(from Endpoint, people map[string]uint32) {
	if r == nil || len(people) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, ageMS := range people {
		if person.Is(name) {
			r.note(from, name, time.Now().Add(-time.Duration(ageMS)*time.Millisecond))
		}
	}
}

// note ignores an access for which there is no capacity. The endpoint repeats it.
func (r *Recorder) note(from Endpoint, name string, at time.Time) {
	if r.visits[from.Service] == nil {
		r.visits[from.Service] = map[visitor]visit{}
	}
	visits, key := r.visits[from.Service], visitor{name, from.ID}
	v, known := visits[key]
	due := !known || at.Sub(v.latest) > pause || at.Sub(v.recorded) > repeatAfter
	isFull := len(r.pending[from.Service]) >= maxPending || !known && len(visits) >= maxVisits
	if due && isFull {
		return
	}
	if due {
		v.recorded = at
		r.enqueue(from, name, at)
	}
	v.latest, v.heard = at, time.Now()
	visits[key] = v
}

func (r *Recorder) enqueue(from Endpoint, name string, at time.Time) {
	detail := map[string]string{"person": name, "endpoint_id": from.ID, "access_ms": strconv.FormatInt(at.UnixMilli(), 10)}
	r.pending[from.Service] = append(r.pending[from.Service], audit.Entry{Kind: "person.access", Actor: from.Actor, Detail: detail})
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run writes the entries until ctx ends, and keeps those that the store rejects.
func (r *Recorder) Run(ctx context.Context) error {
	forget := time.Tick(memory)
	for {
		select {
		case <-ctx.Done():
			r.flush(context.WithoutCancel(ctx))
			return nil
		case <-forget:
			r.forget()
		case <-r.wake:
			for !r.flush(ctx) && backoff.Sleep(ctx, retryInterval) == nil {
				r.forget()
			}
		}
	}
}

// flush reports whether it has written every entry.
func (r *Recorder) flush(ctx context.Context) (done bool) {
	ctx, cancel := context.WithTimeout(ctx, audit.Wait)
	defer cancel()
	r.mu.Lock()
	pending := maps.Clone(r.pending)
	r.mu.Unlock()
	done = true
	for service, entries := range pending {
		if err := r.write(ctx, service, entries); err != nil {
			r.logger.Warn("cannot audit the access of a person; retrying", "service", service, "error", err)
			done = false
			continue
		}
		r.mu.Lock()
		r.pending[service] = r.pending[service][len(entries):]
		if len(r.pending[service]) == 0 {
			delete(r.pending, service)
		}
		r.mu.Unlock()
	}
	return done
}

// write does not wait for a missing replica, because the access has already happened.
func (r *Recorder) write(ctx context.Context, service string, entries []audit.Entry) error {
	return r.store.Update(replication.Optional(ctx), store.Hard, func(tx store.Tx) error {
		for _, entry := range entries {
			if err := r.audit.Append(tx, service, entry); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *Recorder) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for service, visits := range r.visits {
		maps.DeleteFunc(visits, func(_ visitor, v visit) bool { return time.Since(v.heard) > memory })
		if len(visits) == 0 {
			delete(r.visits, service)
		}
	}
}
