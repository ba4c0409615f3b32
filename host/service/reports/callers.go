package reports

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// attributed returns calls that all name their caller, if the reporter has an identity.
// It does not modify the batch, whose digest identifies a retry.
func attributed(calls []*donav1.CallOutcome, by Reporter) []*donav1.CallOutcome {
	if by.Service == "" || !slices.ContainsFunc(calls, func(c *donav1.CallOutcome) bool { return c.CallerService != by.Service }) {
		return calls
	}
	named := make([]*donav1.CallOutcome, len(calls))
	for i, c := range calls {
		named[i] = proto.CloneOf(c)
		named[i].CallerService = by.Service
	}
	return named
}

// countsCaller reports whether a caller's reports count toward the service's statistics. A
// person's never do, because their requests say nothing about a release.
func (s *reportedService) countsCaller(caller string) bool {
	reporters := s.Policy.GetReporters()
	return len(reporters) == 0 && !person.Is(caller) || slices.Contains(reporters, caller)
}

// countedCalls omits the calls of people, and of callers that the policy does not list as reporters.
func (s *reportedService) countedCalls(calls []*donav1.CallOutcome) []*donav1.CallOutcome {
	ignored := func(c *donav1.CallOutcome) bool { return !s.countsCaller(c.CallerService) }
	if !slices.ContainsFunc(calls, ignored) {
		return calls
	}
	return slices.DeleteFunc(slices.Clone(calls), ignored)
}

// unattended reports whether this host could not roll back the service's canary.
func (r *Ingester) unattended(service string) bool {
	rollouts, ok := r.o.Counter.(interface{ Unattended(service string) bool })
	return ok && rollouts.Unattended(service)
}

// seen describes a report for package callerhealth. kept has the calls of known variants.
func (s *reportedService) seen(r *report, items *serviceItems, kept stats) callerhealth.Report {
	caller, calls := r.by.Service, kept.calls
	if len(calls) == 0 {
		calls = kept.abandoned
	}
	if len(calls) > 0 {
		caller = calls[0].CallerService
	}
	uncounted := func(call *donav1.CallOutcome) bool { return call.GetSample().GetUncounted() }
	if slices.ContainsFunc(kept.calls, uncounted) { // a copy's success must not hide an outage
		kept.calls = slices.DeleteFunc(slices.Clone(kept.calls), uncounted)
	}
	return callerhealth.Report{
		Service: items.service, ID: r.by.Name(r.id), Caller: caller, Ignored: (caller != "" || len(calls) > 0) && !s.countsCaller(caller),
		Calls: kept.calls, Abandoned: kept.abandoned, Applied: items.applied, Unroutable: items.problems.GetUnroutable(),
		Certificates: items.problems.GetCertificates(),
	}
}
