package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// Snapshot is one version of a service's snapshot and what the next build can
// use of it again. It is immutable.
type Snapshot struct {
	// Config is full, with version and checksum; its endpoints and flags are sorted
	// by the bytes of their names. It must not be changed.
	Config *donav1.ConfigSnapshot

	stored    []*item[*donav1.Endpoint] // all registered endpoints
	endpoints []*item[*donav1.Endpoint] // in the order of Config
	flags     []*item[*donav1.FlagRule]
	large     bool // the service has a journal
	worker    bool // the service is a queue worker
	fresh     int  // encoded bytes that no earlier snapshot holds
	damage    []string
	degraded  string // how last-resort routing is in use; empty if it is not
	withheld  bool   // a variant that has never served is kept out of the last resort only until the split cannot recover

	// watched replaces this snapshot for watchers while only unhealthy or terminating
	// endpoints are left. It lists them as eligible, for clients that ignore LastResort.
	// Status shows their real state. It also keeps queue workers from watchers.
	watched *Snapshot

	head    uint64               // the version of the service's head, which the journal refers to
	regions *regions.Table       // nil if none was ever defined
	views   map[string]*Snapshot // by boundary; nil if the service is exempt
	closed  bool                 // a view whose boundary has no region that the policy allows

	private privateFlags

	connections *statev1.Connections
	listed      []*item[*donav1.Endpoint] // the endpoints before a TCP service's are reduced to the primary
	primary     *donav1.Primary           // of a TCP service's view; nil if no caller gets the view

	plaintext   *Snapshot // the view for callers without mTLS; nil if they get this snapshot
	isPlaintext bool      // this is such a view
}

// Build makes the snapshot of a service from what the store holds at one
// revision. previous may be nil; unchanged items are taken from it, and in a
// large service only the endpoints in its journal are read. A service
// that does not exist has the empty snapshot, at version 0.
//
// A flag or an endpoint whose record is damaged is as previous has it, and left out
// when it has none, so that a rollback or a removal still comes through. What else is
// damaged makes Build fail: without weights, residency or quarantine requests would go
// where they must not.
func (p *Plane) Build(tx store.ReadTx, service string, previous *Snapshot) (*Snapshot, error) {
	if err := prefetchBuild(tx, service, previous); err != nil {
		return nil, err
	}
	head, err := p.Head(tx, service)
	if err != nil {
		return nil, err
	}
	if previous != nil && previous.Config.Version == head.Version {
		return previous, nil
	}
	table, err := regions.Load(tx)
	if err != nil {
		return nil, err
	}
	if previous == nil || previous.regions.Version() != table.Version() { // its endpoints are placed again
		previous = &Snapshot{}
	}
	next := &Snapshot{regions: table, Config: &donav1.ConfigSnapshot{
		Service: service, Version: head.Version, Form: donav1.ConfigSnapshot_FORM_FULL,
	}}
	// What is most comes last: on a shared store each round trip reads, and decodes,
	// what came before once more.
	if err := p.readRest(tx, service, next); err != nil {
		return nil, err
	}
	if next.connections, err = connections.Load(tx, service); err != nil {
		return nil, err
	}
	var changes changeSet
	if previous.large && len(previous.damage) == 0 {
		if changes, err = changesSince(tx, service, previous.head, next.head); err != nil {
			return nil, err
		}
	}
	if changes.known && !changes.other {
		next.flags, next.Config.Flags = previous.flags, previous.Config.Flags
	} else if err := next.readFlags(tx, service, previous); err != nil {
		return nil, err
	}
	if err := p.readPrivateFlags(tx, next, previous); err != nil {
		return nil, err
	}
	if err := next.readEndpoints(tx, service, previous, changes); err != nil {
		return nil, err
	}
	next.applyConnections()
	if err := p.addViews(tx, next); err != nil { // before finish changes the weights
		return nil, err
	}
	if err := p.finish(tx, next); err != nil {
		return nil, err
	}
	return next, nil
}

// finish adds the last resort, or selects the primary of a TCP service, and then the checksum.
func (p *Plane) finish(tx store.ReadTx, s *Snapshot) error {
	if err := p.addPlaintextView(tx, s); err != nil { // before the weights change
		return err
	}
	route := p.addLastResort
	if s.connections.GetTcp() != nil {
		route = keepPrimary
	}
	if s.connections.GetTcp().GetBalanced() {
		route = keepBalanced
	}
	if s.hasWorkers() {
		route = hideWorkers
	}
	if err := route(tx, s); err != nil {
		return err
	}
	s.seal()
	if s.watched != nil {
		s.watched.seal()
	}
	return nil
}

// withEndpoints returns an unsealed copy of a snapshot that lists other endpoints. Its weights and
// quarantines may be changed.
func (s *Snapshot) withEndpoints(endpoints []*item[*donav1.Endpoint]) *Snapshot {
	next, c := *s, s.Config
	next.endpoints = endpoints
	next.Config = &donav1.ConfigSnapshot{
		Service: c.Service, Version: c.Version, Form: c.Form, Endpoints: messages(endpoints), Flags: c.Flags,
		Residency: c.Residency, Plan: c.Plan, QuarantinedVariants: slices.Clone(c.QuarantinedVariants),
		CookieKey: c.CookieKey, UpstreamTimeoutMs: c.UpstreamTimeoutMs, Rehearsal: c.Rehearsal, Preview: c.Preview,
		RouteWatch: c.RouteWatch, Boundaries: c.Boundaries, Connection: c.Connection,
	}
	for _, w := range c.Weights {
		next.Config.Weights = append(next.Config.Weights, proto.CloneOf(w))
	}
	return &next
}

// prefetchBuild requests in one round trip what a rebuild will probably read.
func prefetchBuild(tx store.ReadTx, service string, previous *Snapshot) (err error) {
	if previous == nil {
		return nil
	}
	keys := []string{regions.Key, headKey(service), urgentKey(service), removedKey(service), weightsKey(service), policyKey(service), planKey(service), quarantineKey(service), lastresort.Key(service), templateKey(service), variantsKey(service), connections.Key(service)}
	if previous.large {
		keys = append(keys, journalKey(service))
	} else {
		_, err = store.ScanMany(tx, store.ScanQuery{Index: flags.Index(service)}, store.ScanQuery{Index: endpointIndex(service)})
		for _, e := range previous.stored {
			keys = append(keys, endpointKey(service, e.id))
		}
		for _, f := range previous.flags {
			keys = append(keys, flags.Key(service, f.id))
		}
	}
	_, getErr := tx.GetMany(keys...)
	return cmp.Or(err, getErr)
}

func (s *Snapshot) readEndpoints(tx store.ReadTx, service string, previous *Snapshot, changes changeSet) (err error) {
	decode := func(key string, rec store.Record, into *item[*donav1.Endpoint]) (bool, error) {
		var state statev1.EndpointState
		err := stored.Parse(key, rec.Value, &state)
		into.message, into.ejected, into.cause = state.Endpoint, state.Out, lastResortCause(&state)
		into.starting, into.tcp, into.exposed = starting(&state), state.Tcp, state.ExposedAddress
		into.replica, into.hasTests = state.Replica, state.HasTests
		into.misplaced = err == nil && s.regions.Excludes(state.Endpoint)
		return true, err
	}
	key := func(id string) string { return endpointKey(service, id) }
	r := itemReader[*donav1.Endpoint]{index: endpointIndex(service), key: key, decode: decode, hash: digest.EndpointItem}
	s.stored, err = r.read(tx, previous.stored, changes)
	s.fresh, s.damage = s.fresh+r.decoded, append(s.damage, r.damage...)
	if err != nil {
		return fmt.Errorf("service: endpoints of %s: %w", service, err)
	}
	s.endpoints = s.stored
	unlisted := func(e *item[*donav1.Endpoint]) bool {
		unusable := e.misplaced || s.lacksMTLS(e.message)
		return e.ejected || e.starting || unusable
	}
	if slices.ContainsFunc(s.stored, unlisted) {
		s.endpoints = slices.DeleteFunc(slices.Clone(s.stored), unlisted)
	}
	s.Config.Endpoints = messages(s.endpoints)
	return nil
}

func (s *Snapshot) readFlags(tx store.ReadTx, service string, previous *Snapshot) (err error) {
	decode := func(key string, rec store.Record, into *item[*donav1.FlagRule]) (keep bool, err error) {
		into.state, err = flags.Decode(key, rec)
		into.message = into.state.GetRule()
		return true, err
	}
	key := func(flag string) string { return flags.Key(service, flag) }
	r := itemReader[*donav1.FlagRule]{index: flags.Index(service), key: key, decode: decode, hash: digest.FlagItem}
	s.flags, err = r.read(tx, previous.flags, changeSet{})
	s.fresh, s.damage = s.fresh+r.decoded, append(s.damage, r.damage...)
	if err != nil {
		return fmt.Errorf("service: flags of %s: %w", service, err)
	}
	s.Config.Flags = messages(s.flags)
	return nil
}

func messages[M proto.Message](items []*item[M]) []M {
	all := make([]M, len(items))
	for i := range items {
		all[i] = items[i].message
	}
	return all
}

func (p *Plane) readRest(tx store.ReadTx, service string, s *Snapshot) error {
	config := s.Config
	if _, err := tx.GetMany(weightsKey(service), policyKey(service), planKey(service), quarantineKey(service), lastresort.Key(service), templateKey(service), variantsKey(service), connections.Key(service)); err != nil {
		return err // one round trip; what follows finds them read
	}
	var head statev1.ServiceHead
	version, err := stored.LoadDerived(tx, headKey(service), &head)
	if err != nil {
		return err
	}
	s.head = version
	config.CookieKey, s.large = head.CookieKey, isLarge(int(head.Endpoints), int(head.EncodedBytes))
	weights, history, err := p.routedWeights(tx, service)
	if err != nil {
		return err
	}
	if s.worker, err = isWorker(tx, service); err != nil {
		return err
	}
	config.Weights = weights.Weights
	config.Preview = previewTarget(weights)
	config.RouteWatch, err = routeWatch(tx, service, weights.Weights, history)
	if err != nil {
		return err
	}
	config.Rehearsal, err = rehearsalSettings(tx, service, weights.Weights)
	if err != nil {
		return err
	}
	if config.Rehearsal != nil {
		config.Rehearsal.Bake = records.BakeSettings(history.GetBake())
	}
	policy, err := p.Policy(tx, service)
	if err != nil {
		return err
	}
	config.Residency, config.UpstreamTimeoutMs = policy.Residency, policy.UpstreamTimeoutMs
	plan, err := p.Plan(tx, service)
	if err != nil {
		return err
	}
	config.Plan = plan.Plan
	quarantine, err := p.Quarantined(tx, service)
	if err != nil {
		return err
	}
	for _, q := range quarantine.Variants {
		config.QuarantinedVariants = append(config.QuarantinedVariants, q.Variant)
	}
	return nil
}

// seal adds up the items and writes the checksum.
func (s *Snapshot) seal() {
	// What is neither endpoint nor flag is little and cheap to hash again.
	rest := &donav1.ConfigSnapshot{
		Weights: s.Config.Weights, Residency: s.Config.Residency,
		Plan: s.Config.Plan, QuarantinedVariants: s.Config.QuarantinedVariants,
	}
	s.fresh += proto.Size(rest) + proto.Size(s.Config.LastResort)
	total, count := digest.SumOfSnapshot(rest)
	for i := range s.endpoints {
		total.Add(s.endpoints[i].hash)
	}
	for i := range s.flags {
		total.Add(s.flags[i].hash)
	}
	checksum := total.Checksum(count + uint64(len(s.endpoints)+len(s.flags)))
	s.Config.Checksum = checksum[:]
}

// weight is about how many bytes it takes to keep the snapshot beside a later one:
// its lists, and what was decoded for it, which takes about five times its encoded
// bytes.
func (s *Snapshot) weight() int {
	const listed = 16 // a pointer here and one in Config
	return listed*(len(s.endpoints)+len(s.flags)) + 5*s.fresh
}

// Plan reads what the strategy compiled last, and why it is in force. A damaged one is
// none, until a planner has written it anew.
func (p *Plane) Plan(tx store.ReadTx, service string) (*statev1.PlanState, error) {
	var plan statev1.PlanState
	_, err := stored.LoadDerived(tx, planKey(service), &plan)
	return &plan, err
}

// Source returns the plane's side of its snapshot feeds.
func (p *Plane) Source() snapshot.Source { return source{p} }

type source struct{ plane *Plane }

// Prefix is the head alone: every change of the snapshot writes it, or the regions.
func (s source) Prefix(service string) string { return headKey(service) }

func (s source) Peek(tx store.ReadTx, service string) (snapshot.Head, error) {
	return s.plane.Head(tx, service)
}

func (s source) Build(tx store.ReadTx, service string, previous *snapshot.Built) (*snapshot.Built, error) {
	var before *Snapshot
	if previous != nil {
		before = previous.Carry.(*Snapshot)
	}
	next, err := s.plane.Build(tx, service, before)
	if err != nil {
		return nil, err
	}
	built := next.built()
	if len(next.views) > 0 {
		built.Views = make(map[string]*snapshot.Built, len(next.views))
		for boundary, view := range next.views {
			built.Views[boundary] = view.built()
		}
	}
	publishPlaintextViews(built, next)
	addPublicViews(built)
	return built, nil
}

// built returns what watchers get.
func (s *Snapshot) built() *snapshot.Built {
	s = cmp.Or(s.watched, s)
	config := s.Config
	var exempt *donav1.Boundaries // a disk cache from an earlier release has this version without the mark
	if config.Boundaries.GetExempt() {
		exempt = config.Boundaries
	}
	return &snapshot.Built{
		Version: config.Version, Checksum: config.Checksum, Full: config, Carry: s, Weight: s.weight(), Damage: s.damage,
		Unchanged: &donav1.ConfigSnapshot{
			Service: config.Service, Version: config.Version, Checksum: config.Checksum, Form: donav1.ConfigSnapshot_FORM_UNCHANGED,
			// The checksum does not show whether the client has these.
			LastResort: config.LastResort, CookieKey: config.CookieKey, UpstreamTimeoutMs: config.UpstreamTimeoutMs, Rehearsal: config.Rehearsal,
			Preview: config.Preview, RouteWatch: config.RouteWatch, Boundaries: exempt, Connection: config.Connection,
		},
	}
}

// SharedKey names the regions, which every snapshot depends on.
func (s source) SharedKey() string { return regions.Key }

func (s source) Renew(ctx context.Context, service string) error { return s.plane.Renew(ctx, service) }

func (s source) Delta(base, next *snapshot.Built) (proto.Message, error) {
	from, to := base.Carry.(*Snapshot), next.Carry.(*Snapshot)
	if !proto.Equal(from.Config.Boundaries, to.Config.Boundaries) { // only full frames have them
		return nil, nil
	}
	return Delta(from, to), nil
}

// Renew makes a new version of a service's snapshot, changed or not. A service
// that does not exist stays so.
func (p *Plane) Renew(ctx context.Context, service string) error {
	return p.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		if exists, err := p.Exists(tx, service); err != nil || !exists {
			return err
		}
		return p.touch(tx, service, change{urgent: true})
	})
}
