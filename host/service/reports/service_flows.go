package reports

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// serviceFlows counts one report's calls to one service.
type serviceFlows struct {
	*reportFlows
	items   *serviceItems
	target  *reportedService
	crossed bool // the alarm has been raised
}

func (f *serviceFlows) count(counts *audit.Counts) error {
	for _, item := range f.items.flows() {
		if err := f.countEnded(counts, item); err != nil {
			return err
		}
	}
	return f.countOpen(counts)
}

func (f *serviceFlows) countEnded(counts *audit.Counts, item flowItem) error {
	span, dated := f.times.ended(item.flowKey)
	if !f.hadRegions(span) {
		return nil
	}
	call, registered, err := f.call(item.endpoint, item.version, span)
	if err != nil {
		return err
	}
	call.Silent, call.Unnamed = item.lastResort && !registered, item.loadReport && item.endpoint == ""
	flow := residency.Flow{Route: f.timeline.Classify(call), Count: item.count, Failed: item.failed, Span: span}
	flow.Caller = cmp.Or(f.report.by.Service, item.caller)
	if !dated {
		return f.reject(item.count, item.version, span, riskOf(flow.Result))
	}
	if err := f.add(counts, flow); err != nil {
		return err
	}
	var long bool
	if call.Span, long = f.times.lasted(item, span); !long {
		return nil
	}
	for _, part := range f.timeline.ClassifyOpen(call) {
		part.Caller, part.Open = flow.Caller, 1
		if err := f.add(counts, part); err != nil {
			return err
		}
	}
	return nil
}

// riskOf returns what a gap says about calls that it stands for.
func riskOf(result residency.Result) residency.Risk {
	switch result {
	case residency.Inside, residency.Unbounded, residency.Unplaced:
		return residency.Uncounted
	case residency.Exception:
		return residency.MayBeExempt
	}
	return residency.MayCross
}

// add counts a flow, and keeps a crossing for the alarm.
func (f *serviceFlows) add(counts *audit.Counts, flow residency.Flow) error {
	counts.Flow(flow, cmp.Or(f.SummaryInterval, time.Minute))
	if flow.Result != residency.Crossing || f.crossed {
		return nil
	}
	f.crossed = true
	text := fmt.Sprintf("%s in boundary %s called %s in %s without an exception", cmp.Or(flow.Caller, "a caller"), flow.Boundary, f.items.service, flow.EndpointRegion)
	return regions.RememberCrossing(f.tx, f.items.service, text)
}

// rejectAll records the gaps of a service that is unknown, corrupt or not shared with the reporter.
func (f *serviceFlows) rejectAll() error {
	for _, item := range f.items.flows() {
		span, _ := f.times.ended(item.flowKey)
		span, _ = f.times.lasted(item, span)
		if err := f.reject(item.count, item.version, span, residency.Uncounted); err != nil {
			return err
		}
	}
	for _, calls := range f.items.open {
		if err := f.reject(uint64(calls.Count), calls.ConfigVersion, f.times.open(calls), residency.Uncounted); err != nil {
			return err
		}
	}
	return nil
}

func (f *serviceFlows) reject(count, version uint64, span residency.Span, known residency.Risk) error {
	if count == 0 {
		return nil
	}
	return f.addHostGap(residency.Rejected, f.unseen([]string{f.items.service}, version, span), count, known)
}

// call describes a call for its classification. registered is whether its endpoint still is.
func (f *serviceFlows) call(endpoint string, version uint64, span residency.Span) (call regions.Call, registered bool, err error) {
	call = regions.Call{Origin: f.origin, Service: f.items.service, Policy: f.target.Rule, Version: version, Span: span}
	if endpoint == "" {
		return call, false, nil
	}
	// A registration that came after the caller's snapshot says nothing about the call.
	current, err := f.registration(endpoint)
	if err != nil {
		return call, false, err
	}
	if current != nil && current.AfterVersion < version {
		call.Endpoint = current
		return call, true, nil
	}
	past, err := regions.Past(f.tx, f.items.service, endpoint)
	for _, registration := range slices.Backward(past) {
		if registration.AfterVersion < version {
			call.Endpoint = registration
			break
		}
	}
	return call, false, err
}

// registration returns nil if the endpoint is not registered.
func (f *serviceFlows) registration(endpoint string) (*statev1.PastRegistration, error) {
	s := f.target
	if current, loaded := s.registrations[endpoint]; loaded {
		return current, nil
	}
	current, err := f.o.Services.Registration(f.tx, f.items.service, endpoint, s.Version)
	if err != nil {
		return nil, err
	}
	if s.registrations == nil {
		s.registrations = map[string]*statev1.PastRegistration{}
	}
	s.registrations[endpoint] = current
	return current, nil
}
