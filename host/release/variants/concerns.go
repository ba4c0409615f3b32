package variants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file records what looks worse in a release: as facts for package summary, and as the warnings
// of the status, whose texts scripts may match.

func (s suspicions) add(concerns ...*statev1.Concern) {
	for _, c := range concerns {
		c.GoBack = new(c.GetGoBack()) // otherwise package oldrecords would search the warning for it
		s.Concerns = append(s.Concerns, c)
		s.Warnings = append(s.Warnings, c.Warning)
	}
}

// outageMargin is how much longer than an outage its failures can arrive.
const outageMargin = 30 * time.Second

// noteSharedOutage remembers an outage of both variants. Its finding ends with it, but those of rarely
// used routes remain until they have worked again, and the old variant never got their requests.
func (s suspicions) noteSharedOutage(findings []judge.Finding, wall time.Time) {
	for _, f := range findings {
		if _, shared := f.Shared(wall); shared && f.IsOutage() {
			s.SharedOutageSinceUnix, s.SharedOutageUnix = f.Began.Unix(), f.Latest.Unix()
		}
	}
}

// concernAbout describes a finding that is at least suspected.
func (s suspicions) concernAbout(service string, r release, f judge.Finding, wall time.Time) *statev1.Concern {
	counts := f.Counts
	overall, shared := f.Shared(wall)
	if shared {
		counts.OldFailed, counts.OldWorked, counts.OldOther = overall.OldFailed, overall.OldWorked, overall.OldOther
	}
	outage := time.Unix(s.SharedOutageUnix, 0)
	duringOutage := f.Began.After(time.Unix(s.SharedOutageSinceUnix, 0).Add(-outageMargin)) && f.Latest.Before(outage.Add(outageMargin))
	shared = shared || duringOutage && f.Symptom == classify.Failure
	failing := f.AsWrites()
	c := &statev1.Concern{
		Kind: statev1.Concern_KIND_ROUTE, Variant: r.Variant, Control: r.controlOf(f), Predecessor: r.predecessor,
		Difference: f.Difference(), Symptom: f.Symptom.String(), Code: f.Code, Clients: uint32(f.Clients),
		Failed: uint32(counts.Failed), Worked: uint32(counts.Worked), ControlFailed: uint32(counts.OldFailed), ControlWorked: uint32(counts.OldWorked),
		WorkedBefore: f.WorkedBefore, Recovered: f.Recovered, Shared: shared, Excuse: excuseFor(f),
		Tested: r.testOf(f, wall) != nil && r.mayAct(failing), Obstacle: r.obstacleFor(failing),
		OtherErrors: uint32(counts.Other), ControlOtherErrors: uint32(counts.OldOther), Sampled: f.Sampled, LatestUnix: f.Latest.Unix(),
	}
	if c.Tested {
		c.Control = r.controlOf(failing)
	}
	for _, route := range f.Routes {
		if !slices.Contains(c.Routes, route.Name) { // its anonymous reads have a log of their own
			c.Routes = append(c.Routes, route.Name)
		}
	}
	if f.Name != "" {
		c.Subject = f.Subject()
	}
	if f.IsShape() {
		c.Kind, c.Detail = statev1.Concern_KIND_SHAPE, shape.Describe(f.Shapes[0], r.Variant, r.Earlier[0])
	}
	if !f.Continues(wall) {
		c.EndedUnix = f.Latest.Unix()
	}
	if !shared {
		c.GoBack = new(r.wayBack())
	}
	c.Warning = r.describeWarning(service, f, c)
	return c
}

func excuseFor(f judge.Finding) string {
	switch {
	case f.IsShape():
	case f.IsOneClientsRefusal():
		return "One user's refusals may be intended"
	case f.IsOneStrangers():
		return "It is one new client, which may be a bot"
	case f.MayBeLongPoll():
		return "It took seconds before too, so it may be a long poll"
	}
	return ""
}

// controlOf returns the variant that a test of a finding uses, or would use.
func (r release) controlOf(f judge.Finding) string {
	if f.HasReads() {
		return cmp.Or(r.reads, r.Earlier[0])
	}
	return cmp.Or(r.writes, r.Earlier[0])
}

// obstacleFor explains why the host will not roll back for a finding as it is, or returns "".
func (r release) obstacleFor(f judge.Finding) string {
	switch {
	case r.phase == inSteps && r.onlyWarns == ownCheckDecides:
		return ownCheckDecides
	case r.phase == inSteps: // the rates of the two variants can prove what a test cannot
		return ""
	case f.IsShape():
		return "the change may be intended"
	case r.mayBeSecurityFix(f):
		return "the refusal may be a security fix"
	case f.Symptom == classify.Slow:
		return "load can explain slowness"
	case r.onlyWarns != "":
		return r.onlyWarns
	case r.gateReplaced && f.Symptom != classify.Failure:
		return ownCheckDecides
	case r.phase == inStandby && f.Symptom != classify.Failure, r.phase == inStandby && !f.HasReads():
		return "that requires the bake setting"
	case !r.mayAct(f):
		return cmp.Or(r.predecessor, r.controlOf(f)) + " has stopped"
	case f.Level < judge.Corroborated && f.Clients == 1:
		return "one user is no proof"
	}
	return ""
}

func (r release) describeWarning(service string, f judge.Finding, c *statev1.Concern) string {
	warning := fmt.Sprintf("%s keeps failing on %s; see dona rollout status %s; it %s for %d of %d requests; users affected: %d",
		f.Subject(), r.Variant, service, classify.Predicate(f.Symptom, f.Code), f.Failed, f.Requests(), f.Clients)
	if f.IsShape() {
		warning = fmt.Sprintf("%s has changed: %s; seen in %d responses; users affected: %d", f.Subject(), c.Detail, f.Failed, f.Clients)
	}
	if f.IsPrivate() {
		warning += "; the proxy's log has the path for this hash"
	}
	if c.Shared {
		return warning + "; it fails on " + c.Control + " too, so the cause is probably not this release"
	}
	return warning + r.advice(service, f.Difference())
}

// advice is the end of a warning, with the commands that resolve it.
func (r release) advice(service, difference string) string {
	goBack := "dona rollout rollback " + service + " --to " + r.wayBack()
	quoted := "'" + strings.ReplaceAll(difference, "'", `'\''`) + "'"
	return fmt.Sprintf("; to go back, run: %s; to accept it, run: dona rollout accept %s --variant %s --difference %s", goBack, service, r.Variant, quoted)
}

// Warnings returns what looks worse or cannot be compared, for the status of a rollout.
func (m *Manager) Warnings(tx store.ReadTx, service string, r *statev1.Rollout) ([]*donav1.Alert, error) {
	suspected, suspectedErr := m.suspectedIn(tx, service, r)
	uncompared, err := uncomparedErrors(tx, service, r)
	return slices.Concat(suspected, uncompared), cmp.Or(suspectedErr, err)
}

// suspectedIn returns the service's warnings if they are about a rollout's variant.
func (m *Manager) suspectedIn(tx store.ReadTx, service string, r *statev1.Rollout) ([]*donav1.Alert, error) {
	if m.Records == nil {
		return nil, nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	warnings := Suspected(h)
	stillWatched := r.GetId() == h.GetBake().GetRolloutId() || r.GetId() == h.GetPromotionWatch().GetRolloutId()
	if err != nil || len(warnings) == 0 || stillWatched {
		return warnings, err
	}
	var latest statev1.Rollout
	if err := records.LoadOptional(tx, records.Key(service), &latest); err != nil || latest.Id != r.GetId() {
		return nil, err
	}
	return warnings, nil
}

// TroubleOfStable returns the warnings that a rollout's withdrawal does not end: those about the
// variant that gets the traffic back, from its own release.
func TroubleOfStable(h *statev1.VariantHistory, spec *donav1.StartRolloutRequest) *statev1.Suspicions {
	kept := &statev1.Suspicions{}
	for _, c := range h.GetSuspicions().GetConcerns() {
		if c.Variant == spec.GetStableVariant() && c.Control != spec.GetCanaryVariant() {
			kept.Concerns = append(kept.Concerns, c)
			kept.Warnings = append(kept.Warnings, c.Warning)
		}
	}
	return kept
}
