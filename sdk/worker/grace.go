package worker

import (
	"errors"
	"slices"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Route returns the routing for a request, or nil if none matches. ok is false if the
// request must be rejected for lack of a valid snapshot. During the outage grace period,
// only routings with a shared proxy are returned, and they never connect directly.
func (w *Worker) Route(q *Request) (r *Routing, ok bool) {
	v, now := w.view.Load(), w.now()
	switch {
	case v == nil:
	case now < v.until:
		return v.Route(q), true
	case now < v.graceUntil:
		if r := v.match(q); r != nil && r.inGrace != nil {
			return r.inGrace.with(q.Labels), true
		}
	}
	return nil, false
}

// InGrace reports whether the snapshot has expired, but the pool's outage grace period
// keeps some shared proxies in use. State does not depend on it.
func (w *Worker) InGrace() bool {
	v, now := w.view.Load(), w.now()
	return v != nil && now >= v.until && now < v.graceUntil
}

// UsableInGrace reports whether the outage grace period applies to a proxy.
func (v *View) UsableInGrace(proxyID string) bool {
	p := v.proxies[proxyID]
	return p != nil && slices.Contains(v.content.grace.GetSharedUpstreams(), p.Upstream)
}

// compileGrace derives the routings for the outage grace period.
func (v *View) compileGrace() error {
	grace := v.content.grace.GetDuration().AsDuration()
	if grace <= 0 {
		return nil
	}
	shared := func(t tier) (tier, error) {
		out := tier{proxies: slices.DeleteFunc(slices.Clone(t.proxies), func(p *Proxy) bool { return !v.UsableInGrace(p.ID) })}
		err := out.build(t.plan, &t)
		return out, err
	}
	for _, r := range v.routings {
		healthy, err1 := shared(r.healthy)
		suspect, err2 := shared(r.suspect)
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		if len(healthy.proxies)+len(suspect.proxies) == 0 {
			continue
		}
		reduced := *r
		reduced.healthy, reduced.suspect, reduced.sharedOnly = healthy, suspect, true
		// Withholding exclusive proxies must not expose the gateway's own address.
		if r.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT {
			reduced.OnUnavailable = controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL
		}
		r.inGrace, v.graceUntil = &reduced, v.until+int64(grace)
	}
	return nil
}
