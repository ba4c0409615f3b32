package decide

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/match"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Trace is a human-readable record of one decision.
type Trace struct {
	Service string
	Version uint64 // snapshot version
	Stages  []Stage
	Result  Explanation
	// FlagsOnly means that the service has value flags, but no endpoints, weights or routing flags.
	FlagsOnly bool
	// Unplaced means that the host withholds the endpoints; see [DeniedError].
	Unplaced bool
}

// Stage is one stage of a decision.
type Stage struct {
	Name   string   // residency, flag <key>, weights, last resort, pick
	Result string   // one-line summary
	Detail []string // the stage's inputs; may be empty
}

// Explanation is the outcome of an explained decision.
type Explanation struct {
	Kind     Kind
	Reason   donav1.Reason
	Variant  string // empty when there is no endpoint
	Flag     string // the deciding flag, or empty
	Endpoint Endpoint
	Error    string // empty when there is an endpoint
}

// Explain decides a request on a snapshot by the code that serves requests and
// says what each stage did. It touches no state: the same snapshot and request
// give the same variant for the same unit; without a unit the weights are drawn
// anew, and which of several equal endpoints is picked is chance. An error means
// that a client would refuse the snapshot.
func Explain(s *donav1.ConfigSnapshot, req Request) (*Trace, error) {
	p, err := Compile(s, nil)
	if err != nil {
		return nil, fmt.Errorf("explain: %w", err)
	}
	return p.Explain(req), nil
}

// Explain is Decide with a trace. It moves a round robin by one turn, as a
// decision does.
func (p *Program) Explain(req Request) *Trace {
	t := &Trace{Service: p.service, Version: p.version, Unplaced: p.unplaced != nil}
	t.FlagsOnly = !t.Unplaced && len(p.flags) > 0 && len(p.endpoints)+len(p.weights)+p.routing == 0
	var res Result
	p.decide(&req, &res, t)
	t.Result = Explanation{Kind: res.Kind, Reason: res.Reason, Flag: p.Flag(res.Flag)}
	if res.Err != nil {
		t.Result.Error = res.Err.Error()
		return t
	}
	t.Result.Endpoint = p.endpoints[res.Endpoint]
	t.Result.Variant = t.Result.Endpoint.Variant
	return t
}

func (t *Trace) add(name, result string, detail ...string) {
	t.Stages = append(t.Stages, Stage{Name: name, Result: result, Detail: detail})
}

func (t *Trace) residency(p *Program, v *View) {
	if t.Unplaced {
		t.add("residency", "the caller cannot be placed, so it gets no endpoint")
		return
	}
	var detail []string
	if p.boundary != "" {
		detail = append(detail, "the caller is inside boundary "+p.boundary)
	}
	if len(p.policy) > 0 {
		line := "policy allows " + strings.Join(p.policy, ", ")
		if p.ruleID != "" {
			line += " (rule " + p.ruleID + ")"
		}
		detail = append(detail, line)
	}
	if len(v.requested) > 0 {
		detail = append(detail, "request allows "+strings.Join(v.requested, ", "))
	}
	if len(v.ingress) > 0 {
		detail = append(detail, "ingress rule allows "+strings.Join(v.ingress, ", "))
	}
	draining := 0
	for _, d := range p.details[:p.listed] {
		if d.weight == 0 {
			draining++
		}
	}
	if draining > 0 {
		detail = append(detail, fmt.Sprintf("%d draining", draining))
	}
	for i, pool := range v.pools {
		if pool != nil {
			line := fmt.Sprintf("%s: %d", p.variants[i].name, len(pool.members))
			if p.variants[i].quarantined {
				line += ", quarantined"
			}
			detail = append(detail, line)
		}
	}
	t.add("residency", fmt.Sprintf("%d of %d endpoints are eligible", v.legal, p.listed), detail...)
}

func (t *Trace) flagOff(f *flag) {
	if f.off == offDisabled {
		t.add("flag "+f.key, "disabled: REASON_DISABLED")
		return
	}
	t.add("flag "+f.key, "invalid: REASON_ERROR", f.why)
}

// passed notes flags that do not take the request.
func (t *Trace) passed(p *Program, flags []flag, req *Request) {
	for i := range flags {
		if f := &flags[i]; f.off != offNot {
			t.flagOff(f)
		} else {
			t.flagMissed(p, f, req)
		}
	}
}

func (t *Trace) flagMissed(p *Program, f *flag, req *Request) {
	if f.extended != nil {
		t.add("flag "+f.key, "no match: REASON_DEFAULT", p.explainRules(f, req)...)
		return
	}
	t.add("flag "+f.key, "no match: REASON_DEFAULT", append(f.mistyped(req, -1), f.cohort(req))...)
}

// mistyped names the rules before the deciding one, or all for -1, that could not use an attribute.
func (f *flag) mistyped(req *Request, deciding int32) (lines []string) {
	for i := 0; i < len(f.rules) && i != int(deciding); i++ {
		r := &f.rules[i]
		if a := find(req.Attributes, r.attribute); a != nil && a.test(r.matcher) == match.WrongType {
			lines = append(lines, fmt.Sprintf("targeting[%d]: %s is not %s, which %s requires", i, r.attribute, a.mismatch(r.matcher), r.operatorName()))
		}
	}
	return lines
}

func (r *rule) operatorName() string { return strings.TrimPrefix(r.operator.String(), "OPERATOR_") }

func (t *Trace) flagUnusable(p *Program, v *View, f *flag, h hit, req *Request) {
	detail := f.mistyped(req, h.rule)
	if f.extended != nil {
		detail = p.explainRules(f, req)
	}
	t.add("flag "+f.key, fmt.Sprintf("selects %s, which %s: REASON_ERROR, flag skipped", f.given(h), p.unusable(v, h.variant)), detail...)
}

func (t *Trace) flagHit(p *Program, f *flag, h hit, req *Request) {
	name := p.variants[h.variant].name
	if f.extended != nil {
		t.add("flag "+f.key, "selects "+name+": "+h.reason().String(), p.explainRules(f, req)...)
		return
	}
	if h.kind == KindFlagTargeting {
		r := &f.rules[h.rule]
		rule := fmt.Sprintf("targeting[%d]: %s %s", h.rule, r.attribute, r.operatorName())
		if len(r.texts) > 0 {
			rule += " " + strings.Join(r.texts, ", ")
		}
		t.add("flag "+f.key, "selects "+name+": REASON_TARGETING_MATCH", append(f.mistyped(req, h.rule), rule)...)
		return
	}
	t.add("flag "+f.key, "selects "+name+": REASON_SPLIT", append(f.mistyped(req, -1), f.cohort(req))...)
}

func (f *flag) cohort(req *Request) string {
	position, verdict := bucket.Bucket(req.Unit, f.key), "no match"
	if f.limit >= bucket.Buckets || req.Unit != "" && position < f.limit {
		verdict = "match"
	}
	if req.Unit == "" {
		return fmt.Sprintf("no unit; cohort of %g %%: %s", percent(f.limit), verdict)
	}
	return fmt.Sprintf("unit has bucket %d; cohort of %g %% is below %d: %s", position, percent(f.limit), f.limit, verdict)
}

func percent(basisPoints uint32) float64 { return float64(basisPoints) / bucket.PerPercent }

func (t *Trace) unweighted(p *Program, v *View) {
	switch {
	case v.only >= 0:
		t.add("weights", "none set; only "+p.variants[v.only].name+" can serve")
	case v.all != nil:
		t.add("weights", "none set: all variants that can serve")
	default:
		t.add("weights", "none set; no variant can serve")
	}
}

func (t *Trace) weighted(p *Program, v *View, chosen *share, place uint64, sticky bool) {
	var detail []string
	for _, w := range p.weights {
		line := fmt.Sprintf("%s %d", w.name, w.weight)
		if p.fractional {
			line = fmt.Sprintf("%s %g", w.name, percent(w.weight))
		}
		if w.standby {
			line += " (standby)"
		}
		switch {
		case w.weight == 0 && !w.standby:
			line += ": no weighted traffic"
		case w.variant < 0 || v.pools[w.variant] == nil:
			line += ": " + p.lack(v, w.variant)
		case p.variants[w.variant].quarantined:
			line += ": quarantined"
		}
		detail = append(detail, line)
	}
	if chosen == nil && len(v.fallbacks) > 0 && len(v.resorts) == 0 {
		t.add("weights", "falls back to standby variant "+p.variants[v.fallbacks[0]].name, detail...)
		return
	}
	if chosen == nil {
		t.add("weights", "none usable", detail...)
		return
	}
	how := "chosen at random"
	if sticky {
		how = "by bucket of " + p.weightsKey
	}
	t.add("weights", fmt.Sprintf("selects %s", p.variants[chosen.variant].name),
		append(detail, fmt.Sprintf("position %d of %d, %s", place, bucket.Buckets, how))...)
}

// lack names what a variant without a pool lacks.
func (p *Program) lack(v *View, variant int32) string {
	if slices.ContainsFunc(v.excluded, func(i int32) bool { return p.details[i].variant == variant }) {
		return "no endpoint to which the strategy gives traffic"
	}
	return "no eligible endpoint"
}

func (t *Trace) picked(p *Program, from *pool, key uint64, endpoint int32) {
	algorithm := "ROUND_ROBIN"
	if p.plan != nil {
		algorithm = strings.TrimPrefix(p.plan.GetAlgorithm().String(), "ALGORITHM_")
	}
	detail := fmt.Sprintf("%s%s among %d of %d", algorithm, p.hashedBy(key), from.picker.Len(), len(from.members))
	if s := p.plan.GetStrategy(); s != "" {
		detail += ", plan of strategy " + s
	}
	details := []string{detail}
	if p.zone != "" {
		details = append(details, p.zoneDetail(from.zoned))
	}
	if endpoint < 0 {
		t.add("pick", "none left", details...)
		return
	}
	e := p.endpoints[endpoint]
	t.add("pick", e.ID+" at "+e.Address, details...)
}

func (p *Program) zoneDetail(zoned *donav1.Plan) string {
	place := "zone " + p.zone
	if p.byRegion {
		place = "region " + p.zone
	}
	if zoned == nil {
		return "no plan for callers in " + place
	}
	var total float64
	for _, share := range zoned.GroupWeights {
		total += float64(share)
	}
	line := "plan for callers in " + place
	for _, group := range slices.Sorted(maps.Keys(zoned.GroupWeights)) {
		line += fmt.Sprintf(", %.1f%% to %q", 100*float64(zoned.GroupWeights[group])/total, group)
	}
	return line
}
