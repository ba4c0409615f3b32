package decide

import (
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// link resolves references between flags. A flag that depends on a missing or invalid one
// is invalid too: treating the reference as false would make its negation match everyone.
func (p *Program) link() {
	if !slices.ContainsFunc(p.flags, func(f flag) bool { return f.extended != nil }) {
		return
	}
	var valid []*donav1.FlagRule
	for i := range p.flags {
		if f := &p.flags[i]; f.off != offBroken {
			valid = append(valid, f.source)
		}
	}
	graph := flagrule.NewGraph(valid)
	resolve := func(conditions []condition) {
		for i := range conditions {
			if c := &conditions[i]; c.subject == subjectSegment || c.subject == subjectFlag {
				c.target = &p.flags[p.byKey[c.name]]
			}
		}
	}
	for i := range p.flags {
		f := &p.flags[i]
		if f.extended == nil {
			continue
		}
		if err := graph.Check(f.key); err != nil {
			*f = brokenFlag(f.source, "%s", err)
			continue
		}
		resolve(f.extended.prerequisites)
		for _, r := range f.extended.rules {
			resolve(r.conditions)
		}
	}
}

// FlagKeys lists the routing and value flags, sorted.
func (p *Program) FlagKeys() (keys []string) {
	for i := range p.flags {
		if f := &p.flags[i]; f.kind != donav1.FlagType_FLAG_TYPE_SEGMENT {
			keys = append(keys, f.key)
		}
	}
	slices.Sort(keys)
	return keys
}

// FlagFingerprints returns a number for each flag that differs between two snapshots if
// the flag's results can: it covers the flag's version, the flags and segments that it
// depends on, and the regions in which its routing variants can serve.
func (p *Program) FlagFingerprints() map[string]uint64 {
	regions := map[string][]string{} // by variant
	for i, pool := range p.base.pools {
		if v := p.variants[i]; pool != nil && !v.quarantined {
			var names []string
			for _, member := range pool.members {
				names = append(names, p.endpoints[member].Region)
			}
			slices.Sort(names)
			regions[v.name] = slices.Compact(names)
		}
	}
	all := map[string]uint64{}
	for _, key := range p.FlagKeys() {
		all[key] = p.fingerprint(key, regions)
	}
	return all
}

func (p *Program) fingerprint(key string, regions map[string][]string) uint64 {
	f, h := &p.flags[p.byKey[key]], fnv.New64a()
	fmt.Fprintln(h, f.source.GetVersion(), f.off)
	if f.off != offNot {
		return h.Sum64()
	}
	if f.routes() {
		for _, variant := range flagrule.Selects(f.source) {
			fmt.Fprintf(h, "%q", regions[variant])
		}
	}
	for _, c := range flagrule.AllConditions(f.source) {
		if target := flagrule.Reference(c); target != "" {
			fmt.Fprintln(h, p.fingerprint(target, regions))
		}
	}
	return h.Sum64()
}
