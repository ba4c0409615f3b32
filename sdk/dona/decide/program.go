package decide

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/hash"
	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Program is a compiled snapshot. It is immutable to its users and safe for concurrent
// use. It refers to the snapshot's plan and flags, which must not be changed.
type Program struct {
	service     string
	version     uint64
	endpoints   []Endpoint // the listed ones, then those that are only a last resort
	listed      int
	resort      *donav1.LastResort
	details     []detail
	variants    []variant
	flags       []flag           // routing flags first, sorted by key bytes
	routing     int              // number of routing flags
	byKey       map[string]int32 // index in flags
	screen      screen
	uses        *uses             // nil = not recorded
	names       []string          // attributes that rules ask for, by slot
	values      map[string]uint32 // number of each text that rules compare with, from 1
	texts       []string          // the same, in order
	valueFilter uint64            // the filterBit of each
	weights     []weight
	weightsKey  string
	canary      string          // the variant that a rollout is analysing
	sampleKey   uint64          // hash of its sample key; 0 = none
	fractional  bool            // weights are in basis points
	routed      map[string]bool // by variant; see Withdrawn
	keys        *bucket.Table   // weights first, then flags
	policy      []string
	ruleID      string
	boundary    string       // the caller's, if it restricts this snapshot
	unplaced    *DeniedError // nil unless the host cannot place the caller
	plan        *donav1.Plan
	zone        string                   // the caller's, or its region with byRegion; may be empty
	byRegion    bool                     // the zones of the plan are regions
	hash        donav1.HashPolicy_Source // of the plan; unspecified = it does not hash
	hashName    string                   // of the attribute
	timed       bool                     // the plan chooses by how long calls took

	base *View // for requests that name no regions

	// Views for the region lists that requests named. Readers load the map, a new
	// list copies it; making one is the only time a decision takes a lock.
	views  atomic.Pointer[map[uint64]*View]
	making sync.Mutex
}

type detail struct {
	load    *plan.Load
	variant int32
	weight  uint32
	cause   donav1.LastResortEndpoint_Cause // set if it is only a last resort; weight is then 0

	// The plan gives the endpoint no share. With zoneShare, the plan of the caller's zone does.
	excluded, zoneShare bool
}

type variant struct {
	name        string
	quarantined bool
	tested      bool // a RouteTest sends it requests
	unselected  bool // no weight or flag selects it, but it may be a last resort
}

type weight struct {
	name    string
	variant int32 // -1 = no endpoint has it
	weight  uint32
	standby bool
}

// Compile prepares a snapshot. loads keeps the calls in flight across snapshots
// of one service and has one owner; nil starts from nothing. An error means that
// the snapshot must not be used: its plan cannot be executed, or it contradicts
// itself.
func Compile(s *donav1.ConfigSnapshot, loads *plan.Loads) (*Program, error) {
	return CompileForZone(s, loads, "")
}

// CompileForZone is like [Compile] for a caller in a zone, which may have a plan of its own.
func CompileForZone(s *donav1.ConfigSnapshot, loads *plan.Loads, zone string) (*Program, error) {
	return CompileFor(s, loads, Caller{Zone: zone})
}

// Caller is where a client declares that it runs. Both fields may be empty.
type Caller struct {
	Region string
	Zone   string
}

// CompileFor is like [Compile] for a caller whose region or zone may have a plan of its own.
func CompileFor(s *donav1.ConfigSnapshot, loads *plan.Loads, caller Caller) (*Program, error) {
	if loads == nil {
		loads = &plan.Loads{}
	}
	if err := plan.Check(s.GetPlan()); err != nil {
		return nil, err
	}
	region := cmp.Or(s.GetCallerRegion(), caller.Region)
	p := &Program{
		service:    s.GetService(),
		version:    s.GetVersion(),
		weightsKey: "@weights/" + s.GetService(),
		policy:     slices.Clone(s.GetResidency().GetAllowedRegions()),
		ruleID:     s.GetResidency().GetRuleId(),
		boundary:   s.GetBoundaries().GetCaller(),
		unplaced:   unplacedError(s, region),
		plan:       s.GetPlan(),
		zone:       caller.Zone,
		resort:     s.GetLastResort(),
		values:     map[string]uint32{},
	}
	if regional := plan.ByRegion(p.plan); regional != nil {
		p.plan, p.zone, p.byRegion = regional, region, true
	}
	switch p.plan.GetAlgorithm() {
	case donav1.Algorithm_ALGORITHM_CONSISTENT_HASH:
		p.hash, p.hashName = p.plan.GetHash().GetSource(), p.plan.GetHash().GetName()
	case donav1.Algorithm_ALGORITHM_PEAK_EWMA:
		p.timed = true
	}
	c := compiler{p: p, variants: map[string]int32{}, strings: map[string]string{}}
	if err := c.endpoints(s, loads); err != nil {
		return nil, err
	}
	c.lastResortEndpoints(loads)
	for _, name := range s.GetQuarantinedVariants() {
		if i := c.variant(name); i >= 0 {
			p.variants[i].quarantined = true
			p.variants[i].tested = slices.ContainsFunc(s.GetRouteWatch().GetTests(), func(t *donav1.RouteTest) bool { return t.ReadVariant == name })
		}
	}
	weights := s.GetWeights()
	if configured := p.resort.GetWeights(); len(configured) > 0 {
		weights = configured
	}
	if err := c.weights(weights); err != nil {
		return nil, err
	}
	if err := c.flags(s); err != nil {
		return nil, err
	}
	c.routes(s.GetQuarantinedVariants())
	// An endpoint that registers again must find its calls in flight still counted.
	loads.Retain(func(id string) bool { _, ok := c.ids[id]; return ok || loads.Get(id).InFlight() > 0 })
	p.base = p.newView(nil, nil)
	c.lastResortRoutes()
	p.views.Store(&map[uint64]*View{})
	return p, nil
}

type compiler struct {
	p        *Program
	variants map[string]int32
	strings  map[string]string
	ids      map[string]int32 // index in endpoints, by the key of its Load
}

// intern keeps one copy of each region, zone and variant name.
func (c *compiler) intern(s string) string {
	if kept, ok := c.strings[s]; ok {
		return kept
	}
	c.strings[s] = s
	return s
}

func (c *compiler) variant(name string) int32 {
	if i, ok := c.variants[name]; ok {
		return i
	}
	return -1
}

func (c *compiler) endpoints(s *donav1.ConfigSnapshot, loads *plan.Loads) error {
	p, n := c.p, len(s.GetEndpoints())
	p.endpoints, p.details = make([]Endpoint, 0, n), make([]detail, 0, n)
	p.listed, c.ids = n, make(map[string]int32, n)
	for _, e := range s.GetEndpoints() {
		if _, twice := c.ids[e.GetId()]; twice || e.GetId() == "" {
			return fmt.Errorf("empty or duplicate endpoint id %q", e.GetId())
		}
		c.addEndpoint(e, e.GetId(), loads)
	}
	return nil
}

// addEndpoint returns the new endpoint's index. key identifies its Load.
func (c *compiler) addEndpoint(e *donav1.Endpoint, key string, loads *plan.Loads) int32 {
	p, at := c.p, int32(len(c.p.endpoints))
	c.ids[key] = at
	i, known := c.variants[e.GetVariant()]
	if !known {
		i = int32(len(p.variants))
		c.variants[e.GetVariant()] = i
		p.variants = append(p.variants, variant{name: c.intern(e.GetVariant())})
	}
	p.endpoints = append(p.endpoints, Endpoint{ID: e.GetId(), Address: e.GetAddress(),
		Variant: c.intern(e.GetVariant()), Region: c.intern(e.GetRegion()), Zone: c.intern(e.GetZone()), MTLS: e.GetMtls()})
	d := detail{load: loads.Get(key), variant: i, weight: e.GetLbWeight()}
	d.excluded = d.weight > 0 && plan.WeightsOf(p.plan, e) == 0
	d.zoneShare = d.excluded && plan.SelectsInZone(p.plan, p.zone, e)
	p.details = append(p.details, d)
	return at
}

const maxSalt = 256

func (c *compiler) weights(all []*donav1.VariantWeight) error {
	// The checksum does not cover basis points or the salt, so check their ranges.
	var points uint64
	for _, w := range all {
		points += uint64(w.GetBasisPoints())
	}
	if c.p.fractional = points > 0; c.p.fractional && points != bucket.Buckets {
		return fmt.Errorf("basis_points of the weights must add up to %d, got %d", bucket.Buckets, points)
	}
	if len(all) > 0 && all[0].GetSalt() != "" {
		if n := len(all[0].GetSalt()); n > maxSalt {
			return fmt.Errorf("salt of the weights must be at most %d bytes, got %d", maxSalt, n)
		}
		c.p.weightsKey += "/" + all[0].GetSalt()
	}
	seen := map[string]struct{}{}
	for _, w := range all {
		if _, twice := seen[w.GetVariant()]; twice {
			return fmt.Errorf("duplicate variant %q in the weights", w.GetVariant())
		}
		seen[w.GetVariant()] = struct{}{}
		share := w.GetWeight()
		if c.p.fractional {
			share = w.GetBasisPoints()
		}
		if w.GetUnderAnalysis() {
			c.p.canary = w.GetVariant()
			if key := w.GetSampleKey(); key != "" {
				c.p.sampleKey = hash.Sum(hash.Offset, key)
			}
		}
		c.p.weights = append(c.p.weights, weight{name: w.GetVariant(), variant: c.variant(w.GetVariant()), weight: share, standby: w.GetStandby()})
	}
	return nil
}

func (c *compiler) flags(s *donav1.ConfigSnapshot) error {
	for _, f := range s.GetFlags() {
		c.p.flags = append(c.p.flags, c.flag(f))
	}
	slices.SortFunc(c.p.flags, func(a, b flag) int {
		return cmp.Or(cmp.Compare(uint32(a.kind), uint32(b.kind)), cmp.Compare(a.key, b.key))
	})
	c.p.byKey = make(map[string]int32, len(c.p.flags))
	for i := range c.p.flags {
		f := &c.p.flags[i]
		if _, twice := c.p.byKey[f.key]; twice {
			return fmt.Errorf("duplicate flag %q", f.key)
		}
		if c.p.byKey[f.key] = int32(i); f.routes() {
			c.p.routing++
		}
	}
	c.p.link()
	for i := range c.p.flags {
		c.p.flags[i].index = int32(i)
	}
	c.keys()
	c.screen()
	return nil
}

// Service returns the name of the service.
func (p *Program) Service() string { return p.service }

// Version returns the version of the snapshot.
func (p *Program) Version() uint64 { return p.version }

// RuleID returns the name of the residency rule, or empty.
func (p *Program) RuleID() string { return p.ruleID }

// Endpoints returns the number of listed endpoints, draining ones included. A last
// resort may have a higher index.
func (p *Program) Endpoints() int { return p.listed }

// Endpoint returns the endpoint of a Result.
func (p *Program) Endpoint(i int32) Endpoint { return p.endpoints[i] }

// CopyEndpoint is Endpoint for callers that have a place for it.
func (p *Program) CopyEndpoint(i int32, to *Endpoint) { *to = p.endpoints[i] }

// Observe notes how long a call to the endpoint of a Result took, if the plan chooses
// by that. Zero is a call that was not measured.
func (p *Program) Observe(i int32, took time.Duration, success bool) {
	if p.timed {
		p.details[i].load.Observe(took, success)
	}
}

// Flag returns the key of the flag of a Result, or empty for -1.
func (p *Program) Flag(i int32) string {
	if i < 0 {
		return ""
	}
	return p.flags[i].key
}

// newPool returns a pool of the given endpoints, or nil if the plan selects none of them.
func (p *Program) newPool(by *donav1.Plan, members []int32) *pool {
	if len(members) == 0 {
		return nil
	}
	candidates, variant := make([]plan.Candidate, len(members)), p.endpoints[members[0]].Variant
	for i, m := range members {
		e, d := &p.endpoints[m], &p.details[m]
		candidates[i] = plan.Candidate{ID: e.ID, Group: e.Zone, Weight: max(d.weight, 1), Load: d.load}
		if p.byRegion {
			candidates[i].Group = e.Region
		}
		if e.Variant != variant {
			variant = ""
		}
	}
	picker, err := plan.NewForZone(by, p.zone, variant, candidates, rand.Uint64())
	if err != nil {
		panic("decide: validated plan was rejected: " + err.Error())
	}
	if picker.Len() == 0 {
		return nil
	}
	return &pool{picker: picker, members: members, zoned: plan.ForZone(by, p.zone, variant)}
}

// FlagVariant returns the variant that the deciding flag of a Result gave. For a value
// flag, pass FlagResult.ValueIndex as endpoint.
func (p *Program) FlagVariant(flag, endpoint int32) string {
	if flag < 0 || endpoint < 0 {
		return ""
	}
	if f := &p.flags[flag]; !f.routes() {
		return f.extended.outcomes[endpoint].name
	}
	return p.endpoints[endpoint].Variant
}
