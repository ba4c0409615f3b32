package callerhealth

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// outdatedAfter is the silence after which a caller should have confirmed new weights.
const outdatedAfter = quietInterval + 15*time.Second

const errorCurrentFor = 20 * time.Second

// Plane is the part of the service plane that explains an outage.
type Plane interface {
	Weights(tx store.ReadTx, service string) (*statev1.Weights, uint64, error)
	VariantHistory(tx store.ReadTx, service string) (*statev1.VariantHistory, error)
	Instances(tx store.ReadTx, service, variant string) ([]*statev1.EndpointState, error)
}

// diagnosis finds the causes of a service's trouble.
type diagnosis struct {
	*donav1.ServiceHealth
	service string
	status  *donav1.StatusReply
	history *statev1.VariantHistory
	states  map[string]variantState
}

// HasOutage reports whether [Explain] would describe an outage.
func HasOutage(tx store.ReadTx, service string) (bool, error) {
	log, err := load(tx, service)
	return isOutage(log.Outage), err
}

func isOutage(o *donav1.Outage) bool { return bad(o) >= minFailures }

// Explain describes what a service's callers experience, given the rest of its status.
func Explain(tx store.ReadTx, plane Plane, status *donav1.StatusReply) (*donav1.ServiceHealth, error) {
	service := status.Config.Service
	log, logErr := load(tx, service)
	history, historyErr := plane.VariantHistory(tx, service)
	var called []string
	for _, v := range status.Stats {
		called = append(called, v.Variant)
	}
	states, statesErr := loadStates(tx, service, called)
	weights, weightsVersion, err := plane.Weights(tx, service)
	if err := cmp.Or(logErr, historyErr, statesErr, err); err != nil {
		return nil, err
	}
	d := diagnosis{&donav1.ServiceHealth{Callers: log.Callers, Errors: log.Errors}, service, status, history, states}
	if isOutage(log.Outage) {
		d.Outage = log.Outage
	}
	for _, count := range log.Unroutable {
		d.Unroutable += count
	}
	d.summarize()
	if d.explainPrimaries() {
		d.explainCallers(weightsVersion)
		return d.ServiceHealth, nil
	}
	for _, variant := range d.expected(weights) {
		if d.eligible(variant) {
			d.explainFailures(variant)
			continue
		}
		instances, err := plane.Instances(tx, service, variant)
		if err != nil {
			return nil, err
		}
		d.addCause("%s %s%s", variant, d.whyUnavailable(variant, instances), d.alternative(variant))
	}
	if d.Outage.GetUnroutable() > 0 && len(d.Causes)+len(status.Config.Endpoints) == 0 {
		d.addCause("no instance is registered; start one")
	}
	if d.Outage.GetUnroutable() > 0 && len(d.Causes) == 0 {
		d.explainBoundaries()
	}
	d.explainCallers(weightsVersion)
	if d.Outage.GetUnroutable() > 0 && len(d.Causes) == 0 {
		d.addCause("an instance is available, but callers have not reached it; check their logs and their limits on open files, memory and ports")
	}
	return d.ServiceHealth, nil
}

func (d diagnosis) addCause(format string, args ...any) {
	if cause := fmt.Sprintf(format, args...); len(d.Causes) < maxListed && !slices.Contains(d.Causes, cause) {
		d.Causes = append(d.Causes, cause)
	}
}

func (d diagnosis) summarize() {
	var requests, failed, abandoned, failedOrHung uint64
	for _, v := range d.status.Stats {
		requests, failed, abandoned = requests+v.Requests+v.Abandoned, failed+v.Errors, abandoned+v.Abandoned
		failedOrHung += d.failures(v)
	}
	switch o := d.Outage; {
	case o != nil:
		d.Failing, d.Summary = true, fmt.Sprintf("%s: %d of the last %d requests", symptom(o), bad(o), o.Requests)
	case d.history.Worker:
		d.Summary = "a queue worker, which gets no requests"
	case requests == 0:
		d.Summary = "no request was reported in the last minute"
	default:
		d.Failing = failsOften(failedOrHung, requests) && slices.ContainsFunc(d.Errors, d.current)
		if d.Summary = fmt.Sprintf("%d of %d requests failed in the last minute", failed, requests); abandoned > 0 {
			d.Summary += fmt.Sprintf(", and callers gave up on %d", abandoned)
		}
	}
	if d.Outage == nil && d.Unroutable > 0 {
		d.Summary += fmt.Sprintf("; callers had no endpoint for %d more", d.Unroutable)
	}
}

// current reports whether an error belongs to trouble that has not ended.
func (d diagnosis) current(e *donav1.EndpointError) bool {
	return d.Outage != nil || age(e.Unix) < errorCurrentFor
}

func failsOften(failed, requests uint64) bool { return failed >= minFailures && 10*failed > requests }

// expected lists the variants that should serve. Without weights, any one is enough.
func (d diagnosis) expected(weights *statev1.Weights) (variants []string) {
	for _, w := range slices.Concat(weights.Weights, d.status.Config.Weights) { // the latter may have failed over
		if w.Weight+w.BasisPoints > 0 {
			variants = append(variants, w.Variant)
		}
	}
	if len(variants) == 0 {
		for _, e := range slices.Concat(d.status.Config.Endpoints, d.status.StartingEndpoints) {
			variants = append(variants, e.Variant)
		}
		for _, e := range d.status.Config.LastResort.GetEndpoints() {
			variants = append(variants, e.Endpoint.Variant)
		}
	}
	variants = slices.Compact(slices.Sorted(slices.Values(variants)))
	variants = variants[:min(len(variants), maxListed)]
	if len(weights.Weights) == 0 && slices.ContainsFunc(variants, d.eligible) {
		return slices.DeleteFunc(variants, func(variant string) bool { return !d.eligible(variant) })
	}
	return variants
}

// running reports whether a variant has a healthy endpoint in an allowed region.
func (d diagnosis) running(variant string) bool {
	return slices.ContainsFunc(d.status.Config.Endpoints, func(e *donav1.Endpoint) bool { return e.Variant == variant && d.usable(e) })
}

func (d diagnosis) usable(e *donav1.Endpoint) bool {
	regions := d.status.Config.Residency.GetAllowedRegions()
	return e.LbWeight > 0 && (len(regions) == 0 || slices.Contains(regions, e.Region))
}

func (d diagnosis) eligible(variant string) bool {
	return d.running(variant) && !slices.Contains(d.status.Config.QuarantinedVariants, variant)
}

func (d diagnosis) whyUnavailable(variant string, instances []*statev1.EndpointState) string {
	if d.running(variant) {
		return fmt.Sprintf("is quarantined; to use it anyway, run dona rollout lift %s %s", d.service, variant)
	}
	for _, e := range instances {
		switch {
		case e.Misplaced:
			return fmt.Sprintf("has no usable instance (%s is not in the networks of region %s)", e.Endpoint.Address, e.Endpoint.Region)
		case e.LacksMtls:
			return fmt.Sprintf("has no usable instance (%s lacks mTLS, and plaintext is forbidden)", e.Endpoint.Address)
		case e.Endpoint.Worker && e.Failed:
			return fmt.Sprintf("has no running instance (%s: %s)", e.Endpoint.Id, e.Failure)
		case e.Failure != "":
			return fmt.Sprintf("has no healthy instance (%s: %s)", e.Endpoint.Address, e.Failure)
		case e.Failed, e.Out:
			return fmt.Sprintf("has no healthy instance (%s fails its health checks)", e.Endpoint.Address)
		case !e.Draining:
			return "has no instance in a region that the residency policy allows"
		}
	}
	if slices.ContainsFunc(d.status.Config.LastResort.GetEndpoints(), func(e *donav1.LastResortEndpoint) bool {
		return e.Endpoint.Variant == variant && e.Cause == donav1.LastResortEndpoint_CAUSE_SILENT
	}) {
		return "has lost contact with the hosts; check its machines and their network"
	}
	return "has no running instance; start one"
}

func (d diagnosis) explainFailures(variant string) {
	if d.Outage.GetFailed() == 0 && !slices.ContainsFunc(d.status.Stats, func(v *donav1.VariantStats) bool {
		return v.Variant == variant && failsOften(d.failures(v), v.Requests+v.Abandoned)
	}) {
		return
	}
	for _, e := range slices.Backward(d.Errors) {
		if e.Variant != variant || !d.current(e) {
			continue
		}
		if e.Code == "unreachable" {
			d.addCause("callers cannot connect to %s (endpoint %s); check its registered address and the network", variant, e.EndpointId)
		} else {
			d.blame(variant, cmp.Or(e.Code, "unknown"))
		}
		return
	}
}

// blame adds the cause that a variant fails requests. If the release has an incident, its summary knows
// more: whether the other version fails too, and whether it is a way back.
func (d diagnosis) blame(variant, code string) {
	summary := d.status.GetRollout().GetSummary()
	hasIncident := len(summary.GetDetails()) > 0
	cause := fmt.Sprintf("%s fails requests (last error: %s); check its logs and dependencies", variant, code)
	goesBack := func(a *donav1.ReleaseSummary_Action) bool { return a.Kind == donav1.ReleaseSummary_Action_KIND_GO_BACK }
	if !hasIncident || slices.ContainsFunc(summary.Actions, goesBack) {
		cause += d.alternative(variant)
	}
	d.addCause("%s", cause)
	if hasIncident {
		summary.Details = append(summary.Details, cause)
	}
}

// alternative returns advice on moving a variant's traffic to another that is running, or "".
func (d diagnosis) alternative(variant string) string {
	if w := d.status.Config.Weights; len(w) > 1 && w[0].Variant == variant && w[0].UnderAnalysis {
		return "; to end its rollout now, run dona rollout rollback " + d.service
	}
	for _, v := range slices.Backward(d.history.Variants) {
		if v.Variant != variant && v.Outcome == donav1.VariantStatus_OUTCOME_PROMOTED && d.eligible(v.Variant) {
			return fmt.Sprintf("; to return to %s, run dona rollout rollback %s --to %[1]s", v.Variant, d.service)
		}
	}
	for _, other := range d.status.Config.QuarantinedVariants {
		if other != variant && d.running(other) && !d.running(variant) {
			return fmt.Sprintf("; %s is running but quarantined: to use it, run dona rollout lift %s %[1]s, then dona rollout weights %[2]s %[1]s=100", other, d.service)
		}
	}
	return ""
}

// explainBoundaries names the boundaries whose callers have no instance.
func (d diagnosis) explainBoundaries() {
	byRegion := d.status.Config.GetBoundaries().GetByRegion()
	for _, boundary := range slices.Sorted(maps.Values(byRegion)) {
		serves := func(e *donav1.Endpoint) bool { return byRegion[e.Region] == boundary && d.usable(e) }
		if boundary != "" && !slices.ContainsFunc(d.status.Config.Endpoints, serves) {
			d.addCause("boundary %s has no available instance, so calls from inside it fail; start one there", boundary)
		}
	}
}

// explainCallers names the callers whose experience is missing from the statistics.
func (d diagnosis) explainCallers(weightsVersion uint64) {
	slices.SortFunc(d.Callers, func(a, b *donav1.CallerStatus) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Id, b.Id))
	})
	reporters := d.status.Policy.GetReporters()
	for _, c := range d.Callers {
		c.Outdated = c.ConfigVersion != 0 && c.ConfigVersion < weightsVersion && age(c.LastReportUnix) > outdatedAfter
		if person.Is(c.Service) { // always ignored, and no cause of a problem
			continue
		}
		c.Ignored = c.Ignored && len(reporters) > 0 && !slices.Contains(reporters, c.Service)
		if c.Ignored && len(d.status.Stats) == 0 {
			d.addCause("the reports of %s are ignored, because the policy's reporters are %s; change them with dona policy set %s --reporter",
				cmp.Or(c.Service, "an unnamed caller"), strings.Join(reporters, ", "), d.service)
		}
	}
	allOutdated := len(d.Callers) > 0 && !slices.ContainsFunc(d.Callers, func(c *donav1.CallerStatus) bool { return !c.Outdated })
	if allOutdated && !d.history.GetWorker() { // no caller applies a worker's weights
		d.addCause("no caller has confirmed the current weights; check that they are running and can reach a host")
	}
}
