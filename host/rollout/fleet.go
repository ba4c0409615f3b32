package rollout

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/domain/rolling"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// fleetReader is the optional part of a Service. The host's service plane
// implements it; without it, crashes, addresses, regions and flags are not considered.
type fleetReader interface {
	Crashes(tx store.ReadTx, service string) (*statev1.Crashes, error)
	EligibleRegions(tx store.ReadTx, service, variant string) ([]string, error)
	FlagsRoutingTo(tx store.ReadTx, service, variant string) ([]string, error)
	Instances(tx store.ReadTx, service, variant string) ([]*statev1.EndpointState, error)
	Policy(tx store.ReadTx, service string) (*donav1.ServicePolicy, error)
}

// fleet is the availability of both variants. The zero value is healthy.
type fleet struct {
	stableDown    bool
	stableCrashed bool     // during the rollout
	stableBroken  bool     // it failed after a rollback and has not recovered, and the canary serves
	lostRegions   []string // stable has left them since the start, and the canary serves them
	crashes       uint32
	disconnected  int       // canary endpoints that may still turn out to have crashed
	drained       time.Time // the canary's last graceful departure, unless it crashed later
	lastCrash     string    // the latest known cause, such as an exit status

	stableEndpoints int    // eligible, or in use as a last resort
	canaryInUse     bool   // it serves as a last resort
	standIn         string // a variant that serves well as a last resort while stable is down
	starting        int    // canary endpoints whose health check has not passed yet
	startupCause    string // why the check of one of them fails
	neverHealthy    bool   // one has been starting for the whole progress deadline

	update *donav1.SyncVariantsRequest // nil unless a controller runs the canary
}

func (f fleet) crashNote() string {
	if f.lastCrash == "" {
		return ""
	}
	return "; last crash: " + f.lastCrash
}

func (f fleet) startupNote() string {
	if f.starting == 0 {
		return ""
	}
	return fmt.Sprintf("; %d not healthy yet: %s", f.starting, f.startupCause)
}

// sameIncident is how close crashes must be to count once, as when a node fails.
const sameIncident = time.Second

func (c *Controller) loadFleet(tx store.ReadTx, service string, r *statev1.Rollout, p Plan) (f fleet, err error) {
	f.stableEndpoints, err = c.o.Service.LegalEndpoints(tx, service, p.Stable)
	f.stableDown = f.stableEndpoints == 0
	if err != nil || c.fleet == nil {
		return f, err
	}
	if c.variants != nil {
		history, err := c.variants.VariantHistory(tx, service)
		if err != nil {
			return f, err
		}
		f.update = rolling.Update(history, p.Canary)
	}
	_, stableInUse, stableErr := c.unlisted(tx, service, p.Stable)
	_, canaryInUse, err := c.unlisted(tx, service, p.Canary)
	if err := cmp.Or(stableErr, err); err != nil {
		return f, err
	}
	f.stableEndpoints, f.canaryInUse = f.stableEndpoints+stableInUse, canaryInUse > 0
	if f.stableDown {
		if f.standIn, err = c.standIn(tx, service, p.Canary); err != nil {
			return f, err
		}
	}
	stableRegions, err := c.fleet.EligibleRegions(tx, service, p.Stable)
	if err != nil {
		return f, err
	}
	canaryRegions, err := c.fleet.EligibleRegions(tx, service, p.Canary)
	if err != nil {
		return f, err
	}
	f.lostRegions = slices.DeleteFunc(canaryRegions, func(region string) bool {
		return slices.Contains(stableRegions, region) || !slices.Contains(r.GetStableRegions(), region)
	})
	log, err := c.fleet.Crashes(tx, service)
	if err != nil {
		return f, err
	}
	// A canary that crashes before its first step gets no excuse unless compare_stable is set.
	excuse := p.compares() || p.excusesSharedFaults() && len(r.GetStepsStartedMs()) > 0
	f.countCrashes(log, p, excuse, r.GetCreatedMs(), cmp.Or(r.GetCrashesSinceMs(), r.GetCreatedMs()), tx.Now(), goneBeats*c.o.Heartbeat)
	for _, e := range log.GetStarting() {
		if e.GetVariant() == p.Canary {
			f.starting, f.startupCause = f.starting+1, line(e.GetDetail())
			f.neverHealthy = f.neverHealthy || tx.Now().Sub(fromMS(e.GetAtMs())) >= p.deadline()
		}
	}
	return f, nil
}

// maxAddresses keeps a variant's addresses within the size of an environment variable.
const maxAddresses = 256

// addresses lists the eligible endpoints of a variant.
func (c *Controller) addresses(tx store.ReadTx, service, variant string) (addresses []string, err error) {
	if c.fleet == nil {
		return nil, nil
	}
	endpoints, err := c.eligibleEndpoints(tx, service, variant)
	for _, e := range endpoints {
		host, port, splitErr := net.SplitHostPort(e.GetEndpoint().GetAddress())
		if splitErr == nil && len(addresses) < maxAddresses {
			addresses = append(addresses, net.JoinHostPort(host, port)) // only IPv6 keeps its brackets
		}
	}
	return addresses, err
}

// eligibleEndpoints lists a variant's healthy endpoints in the regions that residency allows.
func (c *Controller) eligibleEndpoints(tx store.ReadTx, service, variant string) ([]*statev1.EndpointState, error) {
	policy, policyErr := c.fleet.Policy(tx, service)
	endpoints, err := c.fleet.Instances(tx, service, variant)
	regions := policy.GetResidency().GetAllowedRegions()
	endpoints = slices.DeleteFunc(endpoints, func(e *statev1.EndpointState) bool {
		allowed := len(regions) == 0 || slices.Contains(regions, e.GetEndpoint().GetRegion())
		return e.GetDraining() || e.GetOut() || !allowed
	})
	return endpoints, cmp.Or(policyErr, err)
}

// countCrashes counts the canary's crashes since a time. A lost connection counts
// once the same process has failed to return within grace.
func (f *fleet) countCrashes(log *statev1.Crashes, p Plan, excuseShared bool, createdMS, sinceMS int64, now time.Time, grace time.Duration) {
	f.drained = fromMS(log.GetCanaryDrainedMs())
	var incident time.Time
	for _, crash := range log.GetCrashes() {
		f.stableCrashed = f.stableCrashed || crash.GetVariant() == p.Stable && crash.GetAtMs() >= createdMS
		if crash.GetVariant() != p.Canary || crash.GetAtMs() < sinceMS {
			continue
		}
		at := fromMS(crash.GetAtMs())
		if !at.Before(f.drained) {
			f.drained = time.Time{}
		}
		shared := excuseShared && slices.ContainsFunc(log.GetCrashes(), func(other *statev1.Crash) bool {
			return other.GetVariant() == p.Stable && fromMS(other.GetAtMs()).Sub(at).Abs() <= grace
		})
		if !shared {
			f.lastCrash = cmp.Or(line(crash.GetDetail()), f.lastCrash)
		}
		switch {
		case shared:
		case now.Sub(at) < grace && (crash.GetInstanceId() != 0 || excuseShared):
			f.disconnected++ // with comparison, stable may yet fail too
		case at.Sub(incident) >= sameIncident:
			f.crashes++
			incident = at
		}
	}
}

// stableFailing reports whether stable is registered but fails every call while
// the canary serves most of its own.
func (t Traffic) stableFailing() bool {
	for _, sample := range []Sample{t.Last10, t.Last60, t.Step} {
		r := sample.rates(failures)
		if r.stable.bad < r.stable.total {
			return false
		}
		if r.stable.total >= minBaseline {
			return r.canary.total > 0 && r.canary.value() <= 0.5
		}
	}
	return false
}

// canaryServes reports whether callers can use the canary, if only as a last resort.
func (e Evidence) canaryServes() bool { return e.Endpoints > 0 || e.fleet.canaryInUse }

// stableProblem explains why stable cannot take all traffic; empty if it can.
func (e Evidence) stableProblem() string {
	switch {
	case e.fleet.stableDown:
		return "has no eligible endpoint"
	case e.fleet.stableBroken:
		return "failed its requests when traffic returned to it"
	case e.Endpoints > 0 && e.Traffic.stableFailing():
		return "fails every request"
	case len(e.fleet.lostRegions) > 0:
		return "has no endpoint in " + clip(strings.Join(e.fleet.lostRegions, ", "), maxDetail)
	}
	return ""
}
