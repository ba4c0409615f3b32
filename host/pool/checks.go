package pool

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool/health"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/plugins/probe"
)

// Pool implements healthcheck.Reducer: proxies are checked, and what that comes to is
// decided by host/pool/health at each observation. Each level of an upstream is a
// scope, with its own schedule; the scopes of an upstream share its bound on checks
// under way.
var _ healthcheck.Reducer = (*Pool)(nil)

// CheckPlane is the plane's name in host/healthcheck.
const CheckPlane = "pool"

// egressTimes is how many intervals of BASIC checks one of EGRESS checks has.
const egressTimes = 4

// checkStages multiplies the timeout of an endpoint's check, because a proxy's check has a
// dial, a handshake and a request. The default equals a gateway's dial and handshake limits.
const checkStages = 3

// Checks is the broker of checks.
type Checks interface {
	// Hurry has tasks of a scope done at once.
	Hurry(tx store.Tx, plane, scope string, ids []string) error
	// Again has them done at once, although they were done just now.
	Again(tx store.Tx, plane, scope string, ids []string) error
	// Braked reports whether one checker's word is not enough in a scope.
	Braked(tx store.ReadTx, plane, scope string) (bool, error)
}

const (
	basicScope  = "basic"
	egressScope = "egress"
	targetScope = "target"
)

// scopeOf is the scope of a level of an upstream. A colon is in no name.
func scopeOf(upstream, level string) string { return upstream + ":" + level }

// targetID is the task of a target of a routing through a proxy, and its lane: the
// proxies of an upstream are compared by one target at a time, since the target may be
// what is down.
func targetID(proxy, routing, url string) (id, lane string) {
	sum := sha256.Sum256([]byte(routing + "\x00" + url))
	lane = hex.EncodeToString(sum[:8])
	return proxy + ":" + lane, lane
}

// admissionOf collects the checks of an upstream and the targets of its routings.
func (have *published) admissionOf(u *poolconfig.Upstream) admission {
	a, unchecked := admission{Check: u.Check}, false
	for i := range have.config.Routings {
		r := &have.config.Routings[i]
		if !r.Enabled || !slices.ContainsFunc(r.Upstreams, func(ref poolconfig.Ref) bool { return ref.Name == u.Name }) {
			continue
		}
		unchecked = unchecked || len(r.Targets) == 0
		for _, t := range r.Targets {
			a.targets = append(a.targets, routed{r.Name, t})
		}
	}
	a.gated = len(a.targets) > 0 && !unchecked
	return a
}

// routed is a target of a routing.
type routed struct {
	routing string
	poolconfig.Target
}

// Scopes lists the levels of the enabled upstreams that are checked.
func (p *Pool) Scopes(tx store.ReadTx) (scopes []string, err error) {
	have, err := p.lookUp(tx)
	if err != nil || have == nil {
		return nil, err
	}
	for i := range have.config.Upstreams {
		u := &have.config.Upstreams[i]
		for _, level := range []string{basicScope, egressScope, targetScope} {
			if have.checks(u, level) {
				scopes = append(scopes, scopeOf(u.Name, level))
			}
		}
	}
	return scopes, nil
}

// checks reports whether an upstream is checked at a level.
func (have *published) checks(u *poolconfig.Upstream, level string) bool {
	switch {
	case !u.Enabled:
		return false
	case level == basicScope:
		return u.Check.Basic
	case level == egressScope:
		return u.Check.EgressURL != ""
	case level == targetScope:
		return len(have.admissionOf(u).targets) > 0
	}
	return false
}

// upstreamOf is a scope's upstream and level; nil when it is not checked.
func (p *Pool) upstreamOf(tx store.ReadTx, scope string) (have *published, u *poolconfig.Upstream, level string, err error) {
	name, level, _ := strings.Cut(scope, ":")
	if have, err = p.lookUp(tx); err != nil || have == nil {
		return nil, nil, "", err
	}
	u, ok := have.config.Upstream(name)
	if !ok || !have.checks(u, level) {
		return have, nil, level, nil
	}
	return have, u, level, nil
}

// Scope says how a level of an upstream is checked. Its version moves with the
// configuration, and when proxies come and go.
func (p *Pool) Scope(tx store.ReadTx, scope string) (healthcheck.Scope, error) {
	_, u, level, err := p.upstreamOf(tx, scope)
	if err != nil || u == nil {
		return healthcheck.Scope{}, err
	}
	moved, err := tx.GetMany(configKey, listedKey(u.Name))
	if err != nil {
		return healthcheck.Scope{}, err
	}
	s := healthcheck.Scope{
		Version: max(moved[0].Version, moved[1].Version), Probe: u.Check.Probe, Cap: u.Name, Most: int(u.Check.MaxInFlight), Adaptive: u.Check.Adaptive,
		Level: map[string]controlplanev1.CheckLevel{basicScope: health.Basic, egressScope: health.Egress, targetScope: health.Target}[level],
	}
	if s.Timeout = min(checkStages*p.o.CheckTimeout, probe.MaxTimeout); s.Probe == poolconfig.DefaultProbe {
		s.PerHost = s.Most // a custom probe may accept few concurrent calls
	}
	if len(u.Check.ProbeConfig) > 0 {
		s.Config, err = structpb.NewStruct(u.Check.ProbeConfig)
	}
	return s, err
}

// checked reports whether a proxy of this state is checked.
func checked(s controlplanev1.ProxyStatus_State) bool {
	return s != ownership.Extracted && s != ownership.Expired && s != ownership.Disabled
}

func address(s *statev1.ProxyState) string {
	return net.JoinHostPort(s.Host, strconv.Itoa(int(s.Port)))
}

// Targets lists the checks of a scope.
func (p *Pool) Targets(tx store.ReadTx, scope string) (all []healthcheck.Target, err error) {
	have, u, level, err := p.upstreamOf(tx, scope)
	if err != nil || u == nil {
		return nil, err
	}
	entries, err := tx.Scan(proxiesIndex(u.Name), 0, store.MaxScore, 0)
	if err != nil {
		return nil, err
	}
	proxies, err := loadProxies(tx, entries)
	if err != nil {
		return nil, err
	}
	targets := have.admissionOf(u).targets
	for _, s := range proxies {
		if !checked(s.State) {
			continue
		}
		t := healthcheck.Target{ID: s.Id, Proxy: s.Id, Address: address(s)}
		switch level {
		case basicScope:
			all = append(all, t)
		case egressScope:
			t.URL, t.Every = u.Check.EgressURL, egressTimes*p.o.CheckInterval
			all = append(all, t)
		case targetScope:
			for _, to := range targets {
				t.ID, t.Lane = targetID(s.Id, to.routing, to.URL)
				t.Routing, t.URL, t.Every = to.routing, to.URL, to.Interval
				all = append(all, t)
			}
		}
	}
	slices.SortFunc(all, func(a, b healthcheck.Target) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}

// TaskKeys lists the records that Prepare and Observe read for a task, for prefetching.
func (p *Pool) TaskKeys(task string) []string {
	proxy, _, _ := strings.Cut(task, ":")
	return []string{proxyKey(proxy), healthKey(proxy)}
}

// Prepare adds to a task what it takes to check its proxy, and the credential that is
// good at this moment.
func (p *Pool) Prepare(tx store.ReadTx, t *healthcheck.Task) (healthcheck.Ready, error) {
	have, u, _, err := p.upstreamOf(tx, t.Scope)
	if err != nil {
		return healthcheck.Later, err
	}
	s, err := loadProxy(tx, t.Proxy.GetProxyId())
	if err != nil {
		return healthcheck.Later, err
	}
	if u == nil || s == nil || !checked(s.State) || s.Upstream != u.Name {
		return healthcheck.Gone, nil
	}
	if t.Level == health.Target {
		targets := have.admissionOf(u).targets
		i := slices.IndexFunc(targets, func(to routed) bool { return to.routing == t.Routing && to.URL == t.URL })
		if i < 0 {
			return healthcheck.Gone, nil
		}
		t.ExpectStatus = targets[i].ExpectStatus
		if body := targets[i].ExpectBody; body != "" {
			if t.Probe != poolconfig.DefaultProbe {
				return healthcheck.Later, nil // another probe might ignore it
			}
			// A probe that lacks the setting rejects it, which makes its check inconclusive.
			config := &structpb.Struct{Fields: map[string]*structpb.Value{"expect_body": structpb.NewStringValue(body)}}
			proto.Merge(config, t.Config)
			t.Config = config
		}
	}
	version, err := credentialVersion(tx, s.SecretRef)
	if err != nil {
		return healthcheck.Later, err
	}
	c, ok := p.credential(s.SecretRef, version)
	if !ok {
		return healthcheck.Later, nil // another host may have it
	}
	t.Proxy = message(s, u, version)
	if s.SecretRef != "" {
		t.Credential = &controlplanev1.Credential{SecretRef: s.SecretRef, CredentialVersion: version, Username: c.Username(), Password: c.Password()}
	}
	return healthcheck.Prepared, nil
}

// Observe takes an observation of a proxy over.
func (p *Pool) Observe(tx store.Tx, o healthcheck.Sighting) (healthcheck.Effect, error) {
	have, u, _, err := p.upstreamOf(tx, o.Task.Scope)
	if err != nil {
		return healthcheck.Effect{}, err
	}
	proxy, err := loadProxy(tx, o.Task.ProxyId)
	if err != nil {
		return healthcheck.Effect{}, err
	}
	if u == nil || proxy == nil || !checked(proxy.State) {
		return healthcheck.Effect{Gone: true}, nil
	}
	if o.Good && proxy.ProtocolHint {
		if err := confirmProtocol(tx, proxy, o.Protocol); err != nil {
			return healthcheck.Effect{}, err
		}
	}
	before := health.Proxy{State: proxy.State, Health: &statev1.ProxyHealth{}}
	if err := corruption.LoadOrEmpty(tx, healthKey(proxy.Id), before.Health); err != nil {
		return healthcheck.Effect{}, err
	}
	level := cmp.Or(o.Task.Level, health.Basic)
	seen := health.Seen{
		Level: level, Counts: o.Counts, Good: o.Good, Run: o.Run, AtMs: o.AtMs, Reason: o.Reason,
		Believed: o.Counts && !o.Good && o.Word.Believed(o.Rules, o.Run),
	}
	if level != health.Basic {
		seen.Routing, seen.URL = o.Task.Routing, o.Task.Url
		seen = blame(before, o, seen)
		// The site may be down, so a failure counts only after another proxy of the upstream has
		// fetched the URL since the failures began. A proxy that is not in use needs no other protection.
		seen.Believed = o.Task.Health.GetPassedElsewhere() && (seen.Believed || before.Health.Unadmitted)
	}
	rules := have.admissionOf(u)
	after := rules.reduce(o.Rules, before, seen)
	if o.Counts {
		after.Health.AuthFailed = o.Run.GetAuthFailed()
	}
	effect := healthcheck.Effect{Wait: health.Wait(o.Rules, after, level, seen.Run)}
	waived := rules.waivesBasic(after.Health)
	switch {
	case waived && level == health.Basic:
		effect.Wait = o.Rules.Longest
	case seen.Site != proxyFailure:
		effect.Wait = waitAfterSiteFailure(o.Rules, after, seen.Run)
	case after.Health.Unadmitted && o.Good: // it is waiting for another check
		effect.Wait = o.Rules.Interval
	case level == health.Target && awaitsOutageEnd(after, o):
		effect.Wait = min(effect.Wait, p.o.CheckInterval)
	}
	if !proto.Equal(before.Health, after.Health) {
		if err := store.Save(tx, healthKey(proxy.Id), after.Health); err != nil {
			return effect, err
		}
	}
	effect.Bad = health.Bad(after, seen)
	if after.State != before.State {
		effect.Sooner = siblings(have, u, proxy.Id, after.State)
	}
	// A trial request may have restored it since the last check.
	if after.State == ownership.Available && (before.State != after.State || before.Health.EjectedUntilMs != 0 || waived) {
		effect.Well = vital(u.Name, proxy.Id)
	}
	return effect, p.found(tx, rules, proxy, after, o.EgressIP, o.AtMs)
}

// awaitsOutageEnd reports whether an unused proxy failed a URL that no other proxy has reached
// since. The target's own interval may be too long to wait for the end of such an outage.
func awaitsOutageEnd(p health.Proxy, o healthcheck.Sighting) bool {
	unused := p.Health.Unadmitted || p.State == ownership.Unhealthy
	return unused && o.Run.Failures > 0 && !o.Run.PassedElsewhere
}

// found writes what is known of a proxy now, where that is something else than before:
// every change of a proxy is looked at by all hosts.
func (p *Pool) found(tx store.Tx, a admission, proxy *statev1.ProxyState, h health.Proxy, egressIP string, now int64) error {
	f := a.finding(h)
	f.EgressIP, f.AtMs = egressIP, now
	sameCause := true
	if h.State == ownership.Available && (len(f.Denied)+len(f.DeniedSites) > 0 || restricted(proxy)) {
		f.LastError = a.exclusionText(h.Health)
		sameCause = f.LastError == proxy.LastError
	}
	sameSites := slices.Equal(f.DeniedSites, proxy.DeniedSites) && f.ReachesNoSite == proxy.ReachesNoSite
	sameUse := h.State == proxy.State && equalStrings(f.Denied, proxy.DeniedRoutings) && sameSites
	sameExit := egressIP == "" || egressIP == proxy.EgressIp
	unchanged := sameUse && sameCause && sameExit
	if unchanged || h.State == ownership.New {
		return nil
	}
	return p.Find(tx, proxy.Id, f)
}

// siblings are the other checks of a proxy that matter once its state is another one:
// those that bring it back, or, when it is available, what it may be used for.
func siblings(have *published, u *poolconfig.Upstream, id string, state controlplanev1.ProxyStatus_State) (tasks []string) {
	if state == ownership.Available {
		for _, t := range have.admissionOf(u).targets {
			task, _ := targetID(id, t.routing, t.URL)
			tasks = append(tasks, scopeOf(u.Name, targetScope)+"/"+task)
		}
		return tasks
	}
	return vital(u.Name, id)
}

// vital are the checks of a proxy that its state comes from.
func vital(upstream, id string) []string {
	return []string{scopeOf(upstream, basicScope) + "/" + id, scopeOf(upstream, egressScope) + "/" + id}
}

// braked reports whether a brake of an upstream is on.
func (p *Pool) braked(tx store.ReadTx, upstream string) (on bool, err error) {
	if p.o.Checks == nil {
		return false, nil
	}
	for _, level := range []string{basicScope, egressScope, targetScope} {
		is, failed := p.o.Checks.Braked(tx, CheckPlane, scopeOf(upstream, level))
		if failed != nil && err == nil {
			err = failed // go on: the rest is fetched in the same round trip
		}
		on = on || is
	}
	return on, err
}

// checkAlarms returns this host's health check alarms for an upstream.
func (p *Pool) checkAlarms(upstream string) (alarms []string) {
	if broker, ok := p.o.Checks.(interface{ Alarms() []string }); ok {
		for _, line := range broker.Alarms() {
			if alarm, ok := strings.CutPrefix(line, "checks of "+CheckPlane+" "+scopeOf(upstream, "")); ok {
				alarms = append(alarms, strings.Replace(alarm, ":", " checks:", 1))
			}
		}
	}
	return alarms
}

// checkInterval is the usual one between two BASIC checks.
const checkInterval = 30 * time.Second
