package report

import (
	"maps"
	"slices"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// unansweredAfter is how long a batch may wait for a host before no canary counts as watched.
const unansweredAfter = 5 * time.Second

// maxCertificates is how many problems of certificates a host accepts for one service.
const maxCertificates = 20

// maxSilent is how many IDs of silent endpoints a host accepts in one list.
const maxSilent = 256

// problems collects the routing problems since the last batch, by service.
type problems struct {
	mu        sync.Mutex
	byService map[string]*donav1.RoutingProblems
}

// Unroutable counts a request for which a service had no endpoint.
func (r *Reporter) Unroutable(service string) {
	r.editProblems(service, func(p *donav1.RoutingProblems) { p.Unroutable++ })
}

// Closed reports the silent endpoints of a service that refuse connections.
func (r *Reporter) Closed(service string, ids []string) {
	r.editProblems(service, func(p *donav1.RoutingProblems) { p.ClosedEndpoints = ids })
}

// Unreachable reports a silent endpoint on which the caller has given up.
func (r *Reporter) Unreachable(service, id string) {
	r.editProblems(service, func(p *donav1.RoutingProblems) { p.UnreachableEndpoints = withID(p.UnreachableEndpoints, id) })
}

// Reachable reports a silent endpoint to which the caller can connect.
func (r *Reporter) Reachable(service, id string) {
	r.editProblems(service, func(p *donav1.RoutingProblems) { p.ReachableEndpoints = withID(p.ReachableEndpoints, id) })
}

func withID(ids []string, id string) []string {
	if len(ids) == maxSilent || slices.Contains(ids, id) {
		return ids
	}
	return append(ids, id)
}

// Certificate reports a problem with the certificate of one of a service's domains.
func (r *Reporter) Certificate(service string, problem *donav1.CertificateProblem) {
	sameDomain := func(other *donav1.CertificateProblem) bool { return other.Domain == problem.Domain }
	r.editProblems(service, func(p *donav1.RoutingProblems) {
		p.Certificates = slices.DeleteFunc(p.Certificates, sameDomain)
		if len(p.Certificates) < maxCertificates {
			p.Certificates = append(p.Certificates, problem)
		}
	})
}

func (r *Reporter) editProblems(service string, edit func(*donav1.RoutingProblems)) {
	r.problems.mu.Lock()
	defer r.problems.mu.Unlock()
	p := r.problems.byService[service]
	if p == nil {
		if len(r.problems.byService) == maxItems {
			return
		}
		p = &donav1.RoutingProblems{Service: service}
		r.problems.byService[service] = p
		go r.endDelay() // a request must not wait for r.mu
	}
	edit(p)
}

func (r *Reporter) takeProblems() []*donav1.RoutingProblems {
	r.problems.mu.Lock()
	defer r.problems.mu.Unlock()
	defer clear(r.problems.byService)
	return slices.Collect(maps.Values(r.problems.byService))
}

// Unattended reports whether this client's reports cannot get a service's canary rolled back,
// because no host accepts them or the last one said so.
func (r *Reporter) Unattended(service string) bool {
	_, found := r.unattended.Load(service)
	return found || r.unanswered.Load()
}

// noteAttended applies a host's acknowledgement to the services that the batch had calls to.
func (r *Reporter) noteAttended(b *donav1.StatsBatch, ack *donav1.ReportAck) {
	r.unanswered.Store(false)
	for service := range r.unattended.Range {
		called := slices.ContainsFunc(b.Calls, func(c *donav1.CallOutcome) bool { return c.Service == service })
		if called && !slices.Contains(ack.GetUnattendedServices(), service.(string)) {
			r.unattended.Delete(service)
		}
	}
	for _, service := range ack.GetUnattendedServices() {
		r.unattended.Store(service, nil)
	}
}
