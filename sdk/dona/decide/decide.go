// Package decide maps a snapshot and a request to an endpoint or a flag value. Package dona
// aliases its types for requests, decisions, outcomes, errors and values.
//
// Those types and [Explain] are supported. [Program], the Compile functions, [Caller], [Result],
// [FlagResult], [View] and [CheckRules] are exported only for the client, the host and the CLI,
// and any release can change them.
//
// [Compile] turns a snapshot into a [Program]. A decision reads only the Program: it takes no
// lock, does not allocate, and its cost does not depend on the number of endpoints. The stages:
//
//	residency  selects the eligible endpoints; later stages never relax it
//	flags      the first flag, in key order, that selects a usable variant decides
//	weights    otherwise a variant is chosen by the unit's bucket, or at random
//	pick       the load-balancing plan chooses an endpoint of that variant
//
// If these leave no endpoint, the request goes to the snapshot's last resort.
package decide

import (
	"math/rand/v2"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Request holds the inputs of a decision. All fields are optional. Decisions do not retain it,
// so you can reuse its slices.
type Request struct {
	// Unit is the targeting key, such as a user or session ID: at most 1,024 bytes, with no
	// zero byte. The same unit gets the same variant and, if the plan hashes by unit, the same
	// endpoint while that has capacity. Without a unit, weights apply at random.
	Unit string
	// Attributes are the inputs of targeting rules and of plans that hash by an attribute. If a
	// name is repeated, the first one is used.
	Attributes []Attribute
	// Regions, if not empty, limits the request to these regions, in addition to the service's
	// residency policy.
	Regions []string
	// IngressRegions, if not empty, is a further limit, set from the matching ingress rule.
	IngressRegions []string
	// Tried lists the IDs of endpoints to skip, usually because an attempt on them failed.
	Tried []string
	// ID is sent to the host with a decision under a region limit, which the client then reports
	// separately. The host discards it, so it appears in no audit entry. At most 128 bytes.
	ID string
}

// Kind identifies what selected the variant, or why none was selected.
type Kind uint8

// The kinds of decision.
const (
	KindNone          Kind = iota
	KindFlagTargeting      // a flag's targeting rule matched
	KindFlagRollout        // the unit is within a flag's percentage
	KindWeight             // the traffic split or, without one, the endpoints' own weights
	KindOnlyVariant        // there is no split, and only one variant can serve
	KindDenied             // data residency rules exclude every endpoint
	KindUnavailable        // no endpoint is usable, for another reason
	KindLastResort         // no endpoint was eligible, so a last resort was used
)

var kindNames = [...]string{"none", "flag_targeting", "flag_rollout", "weight", "only_variant", "denied", "unavailable", "last_resort"}

// String returns the name of the kind as metrics and traces show it.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return "unknown"
}

// Endpoint is an instance of a service.
type Endpoint struct {
	ID      string // unique within the service
	Address string // host:port
	Variant string // the version that the endpoint runs
	Region  string // may be empty
	Zone    string // may be empty
	MTLS    bool   // it accepts mTLS, and presents the service's SVID
}

// Result is the outcome of one decision. When Err is not nil there is no
// endpoint; Err is then a *DeniedError, an *UnavailableError or bucket.ErrUnit.
type Result struct {
	View     *View // which endpoints were legal; nil only for bucket.ErrUnit
	Err      error
	Load     *plan.Load // of the endpoint; nil = none
	Endpoint int32      // index for Program.Endpoint; -1 = none
	Flag     int32      // index of the deciding flag for Program.Flag; -1 = none
	Kind     Kind
	Reason   donav1.Reason
	// Missed has a bit for each of the first 64 flags that was evaluated and did
	// not take the request: out of the cohort and no targeting rule hit.
	Missed uint64
	// TypeErrors counts the conditions that could not use an attribute.
	TypeErrors uint16
}

// Decide decides one request. Safe for concurrent use.
func (p *Program) Decide(req *Request) (res Result) {
	p.decide(req, &res, nil)
	return res
}

// DecideInto is Decide for callers that have a place for the result.
func (p *Program) DecideInto(req *Request, res *Result) { p.decide(req, res, nil) }

// decide is the pipeline. With a trace it also notes what each stage saw; there
// is no second implementation for explaining.
func (p *Program) decide(req *Request, res *Result, trace *Trace) {
	*res = Result{Endpoint: -1, Flag: -1}
	unit, err := bucket.Parse(req.Unit)
	if err != nil {
		res.Kind, res.Err = KindUnavailable, err
		return
	}
	v := p.base
	if len(req.Regions)|len(req.IngressRegions) != 0 {
		v = p.view(req.Regions, req.IngressRegions)
	}
	res.View = v
	if trace != nil {
		trace.residency(p, v)
	}
	if v.legal == 0 {
		p.lastResort(req, res, v.nothing, trace)
		return
	}

	row := p.keys.Row(unit)
	variant := p.byFlags(req, &row, v, res, trace)
	if p.uses != nil && trace == nil {
		p.recordDecision(res.Flag)
	}
	var from *pool
	if variant >= 0 {
		from = v.pools[variant]
	} else {
		from = p.byWeights(req, &row, v, res, trace)
	}
	if from == nil {
		p.lastResort(req, res, refusal{KindUnavailable, v.noVariant}, trace)
		return
	}
	var key uint64
	if p.hash != donav1.HashPolicy_SOURCE_UNSPECIFIED {
		key = p.hashKey(req)
	}
	i, load := from.picker.Choose(key, req.Tried)
	if load == nil {
		res.Kind, res.Err = KindUnavailable, v.noneLeft
		if trace != nil {
			trace.picked(p, from, key, -1)
		}
		return
	}
	res.Endpoint, res.Load = from.members[i], load
	if trace != nil {
		trace.picked(p, from, key, res.Endpoint)
	}
}

// byFlags evaluates the flags in order and returns the variant of the first that
// gives a usable one, or -1.
func (p *Program) byFlags(req *Request, row *bucket.Row, v *View, res *Result, trace *Trace) int32 {
	if p.routing == 0 {
		return -1
	}
	var facts [maxFacts]fact
	p.facts(req.Attributes, &facts)
	begin := 0
	if w, ok := p.screen.begin(&facts, len(p.names)); ok {
		for begin < w.flags {
			i := w.next(row, req.Unit != "")
			// The flags in between do not take the request.
			between := (uint64(1)<<i - 1) &^ (uint64(1)<<begin - 1)
			res.Missed |= between & w.on
			if trace != nil {
				trace.passed(p, p.flags[begin:i], req)
			} else if p.uses != nil {
				p.uses.sampleScreened(between&w.cohorts, req.Unit != "")
			}
			if begin = i; i == w.flags {
				break
			}
			if variant := p.byFlag(i, req, &facts, row, v, res, trace); variant >= 0 {
				return variant
			}
			begin++
		}
	}
	for i := begin; i < p.routing; i++ {
		if variant := p.byFlag(i, req, &facts, row, v, res, trace); variant >= 0 {
			return variant
		}
	}
	return -1
}

// byFlag evaluates one flag and returns the usable variant it gives, or -1.
func (p *Program) byFlag(i int, req *Request, facts *[maxFacts]fact, row *bucket.Row, v *View, res *Result, trace *Trace) int32 {
	f := &p.flags[i]
	if f.off != offNot {
		if trace != nil {
			trace.flagOff(f)
		}
		return -1
	}
	e := evaluation{req: req, unit: row.Unit(), typeErrors: res.TypeErrors, explaining: trace != nil}
	hit := p.evaluate(f, &e, facts, row)
	p.sampleUnit(f, &e)
	if e.typeErrors != res.TypeErrors {
		p.recordUse(f, &e, res.TypeErrors)
		res.TypeErrors = e.typeErrors
	}
	switch {
	case hit.kind == KindNone:
		if i < 64 {
			res.Missed |= 1 << i
		}
		if trace != nil {
			trace.flagMissed(p, f, req)
		}
	case hit.variant < 0 || p.variants[hit.variant].quarantined || v.pools[hit.variant] == nil:
		// The flag named a variant that cannot serve: the next flag decides.
		if trace != nil {
			trace.flagUnusable(p, v, f, hit, req)
		}
	default:
		res.Flag, res.Kind, res.Reason = int32(i), hit.kind, donav1.Reason_REASON_TARGETING_MATCH
		if hit.kind == KindFlagRollout {
			res.Reason = donav1.Reason_REASON_SPLIT
		}
		if trace != nil {
			trace.flagHit(p, f, hit, req)
		}
		return hit.variant
	}
	return -1
}

// byWeights returns the endpoints to pick from when no flag decided, or nil when
// the request needs a last resort.
func (p *Program) byWeights(req *Request, row *bucket.Row, v *View, res *Result, trace *Trace) *pool {
	res.Reason = donav1.Reason_REASON_DEFAULT
	if len(p.weights) == 0 {
		res.Kind = KindWeight
		if v.only >= 0 {
			res.Kind = KindOnlyVariant
		}
		if trace != nil {
			trace.unweighted(p, v)
		}
		return v.all
	}
	res.Kind, res.Reason = KindWeight, donav1.Reason_REASON_SPLIT
	if v.shareTotal == 0 {
		if trace != nil {
			trace.weighted(p, v, nil, 0, false)
		}
		if len(v.fallbacks) > 0 && len(v.resorts) == 0 { // only standby variants are left
			res.Reason = donav1.Reason_REASON_DEFAULT
			return v.pools[v.fallbacks[0]]
		}
		return nil
	}
	// A place on the line of all usable weights: sticky for a unit, in list order.
	sticky := req.Unit != ""
	var place uint64
	if sticky {
		place = uint64(row.Bucket(weightsSlot)) * v.shareTotal
	} else {
		place = rand.Uint64N(bucket.Buckets * v.shareTotal)
	}
	for i := range v.shares {
		if s := &v.shares[i]; place < s.end*bucket.Buckets {
			if trace != nil {
				trace.weighted(p, v, s, place/v.shareTotal, sticky)
			}
			return v.pools[s.variant]
		}
	}
	return nil // unreachable: the last end is the total
}
