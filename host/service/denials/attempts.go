package denials

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// forgetAfter outlasts several retries of a watch, also if they go to different hosts.
	forgetAfter = 30 * time.Second
	// lastingAfter keeps a single call, or a command that exits, from raising an alarm.
	lastingAfter = 10 * time.Second

	maxGroups      = 512
	maxPerReporter = 64 // so that one workload cannot hide the others
)

// A group is the instances of a caller that get no endpoint of a service for the same reason.
type group struct {
	service, caller string
	cause           statev1.DeniedCaller_Cause
	region          string
	isRoute         bool // they are proxies with a hidden route, and may not be trying
}

func groupOf(d *statev1.DeniedCaller) group {
	return group{service: d.Service, caller: d.Caller, cause: d.Cause, region: d.Region}
}

type period struct {
	first, last time.Time
	ip          netip.Addr
	reporter    string // the service whose quota it uses
}

// attempts has the groups that this host has recently heard of. It is safe for concurrent use.
type attempts struct {
	mu         sync.Mutex
	periods    map[group]period
	byReporter map[string]int
}

func (a *attempts) add(g group, reporter string, ip netip.Addr, at time.Time) {
	if person.CheckOr(g.caller, limits.Service) != nil { // the name becomes part of a command, and xDS allows any text
		g.caller = ""
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	p, known := a.periods[g]
	isFull := len(a.periods) >= maxGroups || a.byReporter[reporter] >= maxPerReporter
	switch {
	case time.Since(at) > forgetAfter, !known && isFull:
		return
	case !known:
		p = period{first: at, last: at, ip: ip, reporter: reporter}
		a.byReporter[reporter]++
	case at.After(p.last):
		p.last = at
	}
	a.periods[g] = p
}

// forget removes the groups that have stopped trying, and those that are admitted.
func (a *attempts) forget(admitted map[group]bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for g, p := range a.periods {
		if !admitted[g] && time.Since(p.last) <= forgetAfter {
			continue
		}
		delete(a.periods, g)
		a.byReporter[p.reporter]--
		if a.byReporter[p.reporter] == 0 {
			delete(a.byReporter, p.reporter)
		}
	}
}

// list has a fixed order, so that an unchanged list is not stored again.
func (a *attempts) list() (all []*statev1.DeniedCaller) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for g, p := range a.periods {
		trying := g
		trying.isRoute = false
		if _, isTrying := a.periods[trying]; g.isRoute && isTrying {
			continue
		}
		// An endpoint watches its own service while it drains, which is not a call. A person sees the error.
		isOutage := g.caller != g.service && !g.isRoute && !person.Is(g.caller)
		lasting := p.last.Sub(p.first) >= lastingAfter && isOutage
		d := &statev1.DeniedCaller{Service: g.service, Caller: g.caller, Cause: g.cause, Region: g.region, Lasting: lasting}
		if p.ip.IsValid() {
			d.Address = p.ip.String()
		}
		all = append(all, d)
	}
	slices.SortFunc(all, func(a, b *statev1.DeniedCaller) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Cause, b.Cause), cmp.Compare(a.Region, b.Region))
	})
	return all
}
