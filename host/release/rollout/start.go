package rollout

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Start begins a rollout: PENDING, with all traffic on the stable variant, in
// one durable transaction. The request of a rollout that lives already, asked
// again, changes nothing and is no error.
//
// Refusals: Invalid; Precondition when the stable variant has no endpoint or not
// all of the traffic, when another rollout lives and supersede is not set, or
// when the canary is quarantined and retry is not set; Unavailable when a
// provider that was never seen cannot say whether it takes the config.
func (c *Controller) Start(ctx context.Context, actor string, req *donav1.StartRolloutRequest) error {
	p, err := c.Prepare(ctx, req)
	if err != nil {
		return err
	}
	err = c.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		_, err := p.Start(tx, actor)
		return err
	})
	if err == nil {
		p.Committed()
	}
	return err
}

// Prepared is a request to start a rollout of which everything is checked but
// what the state allows. Whoever starts a rollout as a part of something larger
// starts it inside his own transaction.
type Prepared struct {
	c    *Controller
	id   string
	req  *donav1.StartRolloutRequest
	away error // a plugin could not say whether it takes its query

	warnings       [limits.AnalysisQueries]string // from the preflight, by query
	crashesSinceMS int64                          // an automatic rollout also counts crashes from before its start

	replaced, begun *statev1.Rollout // what the last Start wrote; nil = nothing
}

// CheckQueries asks the plugins of the request's queries whether they take them,
// and returns the refusal Invalid of one that does not. One that cannot say is no
// error.
func (c *Controller) CheckQueries(ctx context.Context, req *donav1.StartRolloutRequest) error {
	if req.GetExploreLogin() != nil && req.GetService() != "" { // its check refers to a secret
		req = rehearse.WithCheck(req)
	}
	_, err := c.checkProviders(ctx, req)
	return err
}

// Prepare checks the request alone, and asks the plugins of its queries. Its
// refusals are those of Start that no state decides. req must not change until
// Start.
func (c *Controller) Prepare(ctx context.Context, req *donav1.StartRolloutRequest) (*Prepared, error) {
	if req.GetAuto() {
		return nil, refusal.Field("auto", "is a setting of a service's rollout template: set it with dona apply")
	}
	if req.GetShareLimit() != 0 {
		return nil, refusal.Field("share_limit", "is set only by the host, for a rolling update")
	}
	if req.GetWorker() {
		return nil, refusal.Field("worker", "is set only by the host")
	}
	return c.prepare(ctx, req)
}

func (c *Controller) prepare(ctx context.Context, req *donav1.StartRolloutRequest) (*Prepared, error) {
	if err := CheckStart(req); err != nil {
		return nil, err
	}
	req = rehearse.WithCheck(limits.WithGate(req))
	away, err := c.checkProviders(ctx, req)
	if err != nil {
		return nil, err
	}
	warnings, err := c.preflight(ctx, req)
	if err != nil {
		return nil, err
	}
	return &Prepared{c: c, id: NewID("r", c.o.WallClock()), req: req, away: away, warnings: warnings}, nil
}

// Check says why Start would refuse at this revision; nil when it would not.
func (p *Prepared) Check(tx store.ReadTx) error {
	s, same, err := p.look(tx)
	if err != nil || same {
		return err
	}
	if _, err := p.c.allowed(tx, s, p.req); err != nil {
		return err
	}
	return p.away
}

// Start begins the rollout inside tx, which has to be a hard transaction, and
// returns its id: that of the live rollout when it is the same one.
// Whoever calls it calls Committed once tx is.
func (p *Prepared) Start(tx store.Tx, actor string) (id string, err error) {
	p.replaced, p.begun = nil, nil
	s, same, err := p.look(tx)
	if err != nil {
		return "", err
	}
	if same {
		return s.state.ID, nil
	}
	return p.id, p.start(tx, actor, s)
}

// Committed counts and logs what the last Start wrote, and has the rollout looked
// at now.
func (p *Prepared) Committed() {
	if p.replaced != nil {
		p.c.took(p.req.GetService(), Replaced, p.replaced)
	}
	if p.begun != nil {
		p.c.took(p.req.GetService(), Started, p.begun)
	}
	p.c.again()
}

// look reads the service's rollout, and whether it lives and is the one asked
// for.
func (p *Prepared) look(tx store.ReadTx) (s *scene, same bool, err error) {
	if s, err = p.c.scene(tx, p.req.GetService()); err != nil || s == nil {
		return nil, false, err
	}
	spec, err := p.c.specFor(tx, p.req)
	return s, s.state.Phase.Live() && proto.Equal(withoutTestsCheck(s.record.Spec), withoutTestsCheck(spec)), err
}

// checkProviders asks each query's plugin whether it takes the query. away is
// the answer for when the state allows the request and a plugin could not say.
func (c *Controller) checkProviders(ctx context.Context, req *donav1.StartRolloutRequest) (away, err error) {
	for i, q := range req.GetAnalysis() {
		at := fmt.Sprintf("analysis[%d]", i)
		own, err := c.o.Analyzer.Validate(ctx, providerOf(q), asked(req, i).GetConfig())
		var bad *ConfigError
		switch {
		case q.GetAdvisory() && err != nil && (errors.Is(err, ErrProviderAway) || req.GetAuto() && req.GetCanaryVariant() != ""):
			// It must not prevent a start. A template was validated when it was applied.
		case errors.Is(err, ErrUnknownProvider):
			return nil, refusal.Field(at+".provider", "is %s: no analysis plugin has that name on host %s", limits.Quote(providerOf(q)), c.o.HostID)
		case errors.As(err, &bad) && rehearse.HasOwnSecret(q, req.GetService()):
			return nil, refusal.Field("explore_login", "requires the password in plugins.analysis.%s.secrets.%s, in the configuration of host %s", rehearse.Provider, req.GetService(), c.o.HostID)
		case errors.As(err, &bad):
			return nil, refusal.Field(at+".config", "is invalid for %s: %s", limits.Quote(providerOf(q)), violations(bad))
		case err != nil:
			away = &refusal.Error{Kind: refusal.Unavailable, Field: at + ".provider", Reason: "plugin", Cause: err,
				Text: fmt.Sprintf("is %s: the plugin is not running on host %s and cannot validate the query; see dona plugin inspect", limits.Quote(providerOf(q)), c.o.HostID)}
		case !own && q.GetNoMaxValue() && !hasMin(q):
			return nil, refusal.Field(at, "has no bound, and %s gives no verdict of its own: give the check %s a max_value or a min_value", limits.Quote(providerOf(q)), limits.Quote(q.GetName()))
		}
	}
	return away, nil
}

// violations lists the first few, short enough for an answer.
func violations(e *ConfigError) string {
	var parts []string
	for i, v := range e.Violations {
		if i == 5 {
			parts = append(parts, fmt.Sprintf("and %d more", len(e.Violations)-i))
			break
		}
		part := limits.Quote(v.Message)
		if v.Path != "" { // empty is the whole of it
			part = limits.Quote(v.Path) + " " + part
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, "; ")
}

func (p *Prepared) start(tx store.Tx, actor string, s *scene) error {
	c, req := p.c, p.req
	service := req.GetService()
	lift, err := c.allowed(tx, s, req)
	if err != nil {
		return err
	}
	if err := p.supersede(tx, actor, s); err != nil {
		return err
	}
	if lift {
		if err := c.lift(tx, actor, service, req.GetCanaryVariant(), "retried by rollout "+p.id); err != nil {
			return err
		}
	}
	if p.begun, err = p.begin(tx, actor, s); err != nil {
		return err
	}
	if c.o.Changed != nil {
		if err := c.o.Changed(tx, Transition{Event: Started, Actor: actor, Record: p.begun, Steps: len(planOf(req).Steps)}); err != nil {
			return err
		}
	}
	return p.away // last: what else is refused is refused whether or not the plugin is there
}

// supersede ends the service's rollout if it is in progress.
func (p *Prepared) supersede(tx store.Tx, actor string, s *scene) (err error) {
	if s != nil && s.state.Phase.Live() {
		s.evidence.Op, s.evidence.OpReason = Supersede, "replaced by rollout "+p.id
		if p.req.GetAuto() {
			s.evidence.OpReason = "superseded by " + p.req.GetCanaryVariant()
		}
		p.replaced, err = p.c.commit(tx, p.req.GetService(), s, Step(s.state, s.evidence, s.now), actor)
	}
	return err
}

// allowed says whether the state allows the request, and whether the canary's
// quarantine has to be lifted for it.
func (c *Controller) allowed(tx store.ReadTx, s *scene, req *donav1.StartRolloutRequest) (lift bool, err error) {
	service, canary, stable := req.GetService(), req.GetCanaryVariant(), req.GetStableVariant()
	if err := cmp.Or(records.RejectTCP(tx, service, "rollouts"), c.checkWorkerSettings(tx, req)); err != nil {
		return false, err
	}
	live := s != nil && s.state.Phase.Live()
	deferred := live && s.state.deferred != 0
	if !live {
		if err := c.holdsAll(tx, service, canary, stable); err != nil {
			return false, err
		}
	}
	// An automatic rollout's stable variant has the traffic already, and its canary must get
	// a verdict even if neither can serve.
	if !req.GetAuto() && (!deferred || stable != s.state.Plan.Stable) {
		if err := c.checkStable(tx, service, canary, stable); err != nil {
			return false, err
		}
	}
	switch {
	case !live:
	case !deferred && !req.GetSupersede():
		p := s.state.Plan
		return false, precondition("service", "%s has rollout %s in progress (%s to %s, %s): abort it or set supersede", service, s.state.ID, limits.Brief(p.Stable), limits.Brief(p.Canary), s.state.Phase)
	case stable != s.state.Plan.Stable && (!deferred || stable != s.state.Plan.Canary):
		return false, precondition("stable_variant", "is %s, but the stable variant of the rollout being superseded is %s", limits.Brief(stable), limits.Brief(s.state.Plan.Stable))
	case s.state.reinstated && stable == s.state.Plan.Stable:
		return false, precondition("stable_variant", "is %s, which fails its requests: use %s, which is serving", limits.Quote(stable), limits.Quote(s.state.Plan.Canary))
	case s.state.deferred == RolledBack && canary == s.state.Plan.Canary && !req.GetRetry():
		return false, precondition("canary_variant", "is %s, which is being rolled back: set retry", limits.Quote(canary))
	}
	q, err := c.o.Service.Quarantined(tx, service)
	if err != nil {
		return false, err
	}
	for _, v := range q.GetVariants() {
		switch v.GetVariant() {
		case stable:
			return false, precondition("stable_variant", "is %s, which is quarantined: lift the quarantine first", limits.Quote(stable))
		case canary:
			if !req.GetRetry() {
				return false, precondition("canary_variant", "is %s, which was rolled back and is quarantined: set retry (--retry), or lift the quarantine first (dona rollout lift)", limits.Quote(canary))
			}
			lift = true
		}
	}
	return lift, nil
}

// checkStable rejects a stable variant that cannot serve, unless it already has
// the traffic and the canary is up: that rollout is the fix for an outage.
func (c *Controller) checkStable(tx store.ReadTx, service, canary, stable string) error {
	if n, err := c.o.Service.LegalEndpoints(tx, service, stable); err != nil || n > 0 {
		return err
	}
	w, _, err := c.o.Service.Weights(tx, service)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(w.GetWeights(), func(v *donav1.VariantWeight) bool { return v.GetVariant() == stable && v.GetWeight() > 0 }) {
		if n, err := c.o.Service.LegalEndpoints(tx, service, canary); err != nil || n > 0 {
			return err
		}
	}
	return precondition("stable_variant", "is %s, which has no endpoint in service %s that can serve: it would receive all traffic", limits.Quote(stable), service)
}

// lastResortFor names the variant that must keep serving when req replaces the
// rollout of s while stable is unavailable.
func lastResortFor(s *scene, req *donav1.StartRolloutRequest) string {
	if s == nil || !s.state.Phase.Live() {
		return ""
	}
	lastResort := s.state.lastResort
	if s.state.deferred != 0 && (lastResort == "" || s.evidence.canaryServes()) {
		lastResort = s.state.Plan.Canary
	}
	if lastResort == req.GetCanaryVariant() || lastResort == req.GetStableVariant() {
		return ""
	}
	return lastResort
}

func (c *Controller) holdsAll(tx store.ReadTx, service, canary, stable string) error {
	w, _, err := c.o.Service.Weights(tx, service)
	if err != nil {
		return err
	}
	if len(w.GetWeights()) == 0 || w.GetImplicit() { // those only record which variant registered first
		return nil
	}
	at := slices.IndexFunc(w.GetWeights(), func(v *donav1.VariantWeight) bool { return v.GetVariant() == stable })
	if at < 0 || w.GetWeights()[at].GetWeight() != 100 {
		serving := variants.WithTraffic(w.GetWeights())
		advice := "it goes to " + text.Clip(strings.Join(serving, ", "), text.MaxLine)
		if slices.Equal(serving, []string{canary}) {
			advice = "the canary " + limits.Quote(canary) + " already has it, so there is nothing to roll out"
		}
		return precondition("stable_variant", "is %s, which does not have 100%% of the traffic of service %s: %s", limits.Quote(stable), service, advice)
	}
	return nil
}

func (p *Prepared) begin(tx store.Tx, actor string, before *scene) (*statev1.Rollout, error) {
	c, id, req := p.c, p.id, p.req
	spec, err := c.specFor(tx, req)
	if err != nil {
		return nil, err
	}
	service := spec.GetService()
	now := units.ToMS(tx.Now())
	r := &statev1.Rollout{
		Id: id, Spec: spec, State: Pending.proto(), CreatedMs: now, LastTickMs: now, Transitions: 1, PreflightWarnings: p.warnings[:len(spec.Analysis)],
		Reason:          "waiting for an eligible endpoint of " + spec.GetCanaryVariant(),
		FallbackVariant: lastResortFor(before, req), Previous: stillToVerify(before, req), CrashesSinceMs: p.crashesSinceMS,
	}
	r.Cause = transitionCause{}.stored(r.Reason)
	if _, err := c.noteTests(tx, r); err != nil {
		return nil, err
	}
	s, err := stateOf(r)
	if err != nil {
		return nil, err
	}
	r.Usual, err = usualBefore(tx, spec, before)
	if err != nil {
		return nil, err
	}
	if err := c.carryAccepted(tx, r, before); err != nil {
		return nil, err
	}
	if c.variants.Fleet != nil {
		if r.StableRegions, err = c.variants.Fleet.EligibleRegions(tx, service, s.Plan.Stable); err != nil {
			return nil, err
		}
	}
	if _, err := c.putSplit(tx, service, s); err != nil {
		return nil, err
	}
	if err := c.archive(tx, service); err != nil {
		return nil, err
	}
	if err := store.Save(tx, records.Key(service), r); err != nil {
		return nil, err
	}
	if err := tx.IndexPut(liveIndex, service, uint64(now)); err != nil {
		return nil, err
	}
	if err := c.variants.TrackRollout(tx, r, variants.Ending{}); err != nil {
		return nil, err
	}
	return r, c.o.Audit.Append(tx, service, startEntry(id, req, spec.Analysis, actor))
}

// usualLifetime is how long after a failed rollout its calls may still dominate stable's window.
const usualLifetime = 30 * time.Minute

// usualBefore returns stable's calls before a rollout with the compare gate. The preceding rollout
// may have harmed stable, so soon after one, its own record is used.
func usualBefore(tx store.ReadTx, spec *donav1.StartRolloutRequest, before *scene) (*statev1.Histogram, error) {
	if !comparegate.Selected(spec) {
		return nil, nil
	}
	if before != nil && before.state.Plan.Stable == spec.GetStableVariant() {
		recent := tx.Now().Sub(before.state.LastTick) < usualLifetime
		if recent && before.state.pause.GetCount() > 0 {
			return before.state.usual, nil
		}
	}
	return callcounts.Usual(tx, spec.GetService(), spec.GetStableVariant())
}

// lift lifts a quarantine and says so in the chain.
func (c *Controller) lift(tx store.Tx, actor, service, variant, reason string) error {
	lifted, err := c.o.Service.LiftQuarantine(tx, service, variant)
	if err != nil {
		return err
	}
	if !lifted {
		return &refusal.Error{Kind: refusal.Precondition, Field: "variant",
			Text: fmt.Sprintf("is %s, which is not quarantined in service %s", limits.Quote(variant), service)}
	}
	return c.auditLift(tx, actor, service, variant, reason)
}

func (c *Controller) auditLift(tx store.Tx, actor, service, variant, reason string) error {
	return c.o.Audit.Append(tx, service, audit.Entry{Kind: "quarantine.lift", Actor: actor,
		Detail: map[string]string{"variant": variant, "reason": reason}})
}

func startEntry(id string, req *donav1.StartRolloutRequest, checks []*donav1.AnalysisQuery, actor string) audit.Entry {
	plan := planOf(req)
	steps := make([]string, len(plan.Steps))
	for i := range steps {
		steps[i] = units.Percent(plan.step(i).GetBasisPoints())
	}
	queries := make([]string, len(checks))
	for i, q := range checks {
		queries[i] = q.GetName()
	}
	detail := map[string]string{
		"id": id, "canary": req.GetCanaryVariant(), "stable": req.GetStableVariant(),
		"steps": audit.Value(steps), "step_seconds": fmt.Sprint(req.GetStepSeconds()),
		"max_error_percent": units.Percent(verdict.LimitOf(req).BasisPoints()), "min_requests": fmt.Sprint(req.GetMinRequests()),
		"queries": audit.Value(queries),
	}
	maps.Copy(detail, limits.RolloutDetail(req))
	return audit.Entry{Kind: "rollout.start", Actor: actor, Detail: detail}
}

var idEncoding = base32.NewEncoding("0123456789abcdefghjkmnpqrstvwxyz").WithPadding(base32.NoPadding)

// newest is what the last id of this process was made of. Ids of one millisecond
// count up from its first, as those of ULID do, so that what was started later
// sorts later.
var newest struct {
	sync.Mutex
	millis uint64
	hi     byte // of 72 bits the first 8
	low    uint64
}

// NewID makes an id that sorts by time, and by the order of the calls within a
// millisecond of one process: a letter for what it names, then 48 bits of
// milliseconds and 72 bits that began at random, in base 32. Safe for concurrent
// use.
func NewID(letter string, now time.Time) string {
	newest.Lock()
	defer newest.Unlock()
	var b [15]byte
	if at := uint64(now.UnixMilli()); at != newest.millis {
		rand.Read(b[6:])
		b[6] &= 0x7f // room to count
		newest.millis, newest.hi, newest.low = at, b[6], binary.BigEndian.Uint64(b[7:])
	} else if newest.low++; newest.low == 0 {
		newest.hi++
	}
	binary.BigEndian.PutUint64(b[:8], newest.millis<<16)
	b[6] = newest.hi
	binary.BigEndian.PutUint64(b[7:], newest.low)
	return letter + idEncoding.EncodeToString(b[:])
}
