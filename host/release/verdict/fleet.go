package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/residency/coverage"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// goneBeats is how many heartbeats a canary may be without an eligible endpoint.
	goneBeats = 3
	// restartBeats replaces goneBeats for a canary that left gracefully.
	restartBeats = 24
	// sameIncident is how close crashes must be to count once, as when a node fails.
	sameIncident = time.Second

	// MaxTick is the most time that one tick adds to a timer, so that a clock that steps or an
	// outage of the hosts does not count as time observed.
	MaxTick = 2 * time.Second
	// MaxOutage is the longest gap between ticks after which earlier reports are still current.
	MaxOutage = 10 * time.Second
)

// Fleet is the availability of both variants.
type Fleet struct {
	Heartbeat time.Duration // the interval of the endpoints' heartbeats

	StableEndpoints int // eligible, or in use as a last resort
	StableDown      bool
	StableCrashed   bool     // during the rollout
	StableBroken    bool     // it failed after a rollback and has not recovered, and the canary serves
	LostRegions     []string // stable has left them since the start, and the canary serves them
	StandIn         string   // a variant that serves well as a last resort while stable is down

	CanaryEndpoints int       // eligible
	CanaryExcluded  string    // why the strategy keeps traffic from all of them; empty if it does not
	CanaryInUse     bool      // it serves as a last resort
	CanarySilent    bool      // it has lost contact with the hosts, and callers may use it as a last resort
	Crashes         uint32    // of the canary
	Disconnected    int       // its endpoints that may still turn out to have crashed
	Drained         time.Time // its last graceful departure, unless it crashed later
	LastCrash       string    // the latest known cause, such as an exit status
	Starting        int       // its endpoints whose health check has not passed yet
	StartupCause    string    // why the check of one of them fails
	NeverHealthy    bool      // one has been starting for the whole progress deadline

	HasRegions          bool     // regions are defined
	OutsideBoundaries   bool     // no boundary applies to an endpoint of either variant
	WithoutCanary       []string // the boundaries that the promotion waits for
	StableWithoutCanary int      // stable's endpoints in those
	OnlyCanary          []string // the boundaries that a rollback would empty
	SharesRegion        bool     // a region has eligible endpoints of both variants

	WithoutMTLS []string // the connected callers that can use only stable, because the canary requires mTLS

	NewError *donav1.UncaughtError // of a queue worker: the most frequent one that only the canary has printed

	Update *donav1.SyncVariantsRequest // nil unless a controller runs the canary
	// InheritedWait means that evidence_wait is the limit that a controller's service gets by
	// default, and not the user's request to wait.
	InheritedWait bool
}

// CrashNote is a suffix for a reason.
func (f Fleet) CrashNote() string {
	if f.LastCrash == "" {
		return ""
	}
	return "; last crash: " + f.LastCrash
}

// StartupNote is a suffix for a reason.
func (f Fleet) StartupNote() string {
	if f.Starting == 0 {
		return ""
	}
	return fmt.Sprintf("; %d not healthy yet: %s", f.Starting, f.StartupCause)
}

// CanaryServes reports whether callers can use the canary, if only as a last resort.
func (f Fleet) CanaryServes() bool { return f.CanaryEndpoints > 0 || f.CanaryInUse }

// AddCrashes counts the canary's crashes and starting endpoints. A lost connection counts once
// the same process has failed to return within a few heartbeats.
func (f *Fleet) AddCrashes(log *statev1.Crashes, p Plan, r *statev1.Rollout, now time.Time) {
	// A canary that crashes before its first step gets no excuse unless compare_stable is set.
	excuseShared := p.relativeLimits() || p.excusesSharedFaults() && len(r.GetStepsStartedMs()) > 0
	sinceMS, grace := cmp.Or(r.GetCrashesSinceMs(), r.GetCreatedMs()), goneBeats*f.Heartbeat
	f.Drained = units.FromMS(log.GetCanaryDrainedMs())
	var incident time.Time
	for _, crash := range log.GetCrashes() {
		if crash.GetVariant() == p.Stable && crash.GetAtMs() >= r.GetCreatedMs() {
			f.StableCrashed = true
		}
		if crash.GetVariant() != p.Canary || crash.GetAtMs() < sinceMS {
			continue
		}
		at := units.FromMS(crash.GetAtMs())
		if !at.Before(f.Drained) {
			f.Drained = time.Time{}
		}
		stableToo := func(other *statev1.Crash) bool {
			return other.GetVariant() == p.Stable && units.FromMS(other.GetAtMs()).Sub(at).Abs() <= grace
		}
		if excuseShared && slices.ContainsFunc(log.GetCrashes(), stableToo) {
			continue
		}
		f.LastCrash = cmp.Or(text.Line(crash.GetDetail()), f.LastCrash)
		// A queue worker reports its crashes, and works without a host.
		workerMayReturn := p.Spec.GetWorker() && crash.GetInstanceId() != 0 && now.Sub(at) < p.Deadline()
		undecided := now.Sub(at) < grace && (crash.GetInstanceId() != 0 || excuseShared)
		switch {
		case undecided, workerMayReturn:
			f.Disconnected++ // it may return, or stable may yet fail too
		case at.Sub(incident) >= sameIncident:
			f.Crashes++
			incident = at
		}
	}
	for _, e := range log.GetStarting() {
		if e.GetVariant() == p.Canary {
			f.Starting++
			f.StartupCause = text.Line(e.GetDetail())
			f.NeverHealthy = f.NeverHealthy || now.Sub(units.FromMS(e.GetAtMs())) >= p.Deadline()
		}
	}
}

// SharesAbsence reports whether the canary's lack of endpoints is excused, because stable has none either.
func (in *Input) SharesAbsence() bool { return in.Fleet.StableDown && in.Plan.excusesSharedFaults() }

// SharesCrashes reports whether the canary's crashes are forgotten, because an outage keeps stable down too.
func (in *Input) SharesCrashes() bool {
	f := in.Fleet
	crashing := f.Crashes > in.Crashes || f.Disconnected > 0
	stableToo := f.StableDown && f.StableCrashed
	compared := in.Plan.Gate == Compare && !in.Plan.Spec.GetWorker()
	return compared && crashing && stableToo
}

// CrashesToRollback is how many further crashes roll back a canary that has had some.
func (p Plan) CrashesToRollback(crashes uint32) int64 {
	return int64(p.maxCrashes()) - int64(crashes) + 1
}

func (in *Input) tooManyCrashes() string {
	if in.Crashes <= in.Plan.maxCrashes() {
		return ""
	}
	return fmt.Sprintf("crashes of %s during the rollout: %d (limit %d)", in.Plan.Canary, in.Crashes, in.Plan.maxCrashes())
}

func (in *Input) canaryGone() string {
	f, beats := in.Fleet, goneBeats
	if in.GoneSince.Sub(f.Drained) <= MaxTick+goneBeats*f.Heartbeat {
		beats = restartBeats
	}
	limit, period := time.Duration(beats)*f.Heartbeat, fmt.Sprintf("%d heartbeats", beats)
	awaitsPod := f.Update != nil && (beats == restartBeats || in.Crashes == 0) // it may need a new node
	awaitsWorker := in.Plan.Spec.GetWorker() && f.Disconnected > 0
	if awaitsPod || awaitsWorker {
		limit = max(limit, in.Plan.Deadline())
		period = limit.String()
	}
	if in.GoneSince.IsZero() || in.Gone < limit {
		return ""
	}
	return fmt.Sprintf("no eligible endpoint of %s for %s", in.Plan.Canary, period)
}

// StableProblem explains why stable cannot take all traffic. It is empty if it can.
func (f Fleet) StableProblem(t Traffic) string {
	switch {
	case f.StableDown:
		return "has no eligible endpoint"
	case f.StableBroken:
		return "failed its requests when traffic returned to it"
	case f.CanaryEndpoints > 0 && t.OnlyStableFails():
		return "fails every request"
	case len(f.OnlyCanary) > 0:
		return "has no endpoint in " + coverage.Name(f.OnlyCanary)
	case len(f.LostRegions) > 0:
		return "has no endpoint in " + text.Clip(strings.Join(f.LostRegions, ", "), text.MaxLine)
	}
	return ""
}
