package apply

import (
	"maps"
	"slices"
	"time"

	regiontable "github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Validate runs the checks of Apply that need no store, plugin or caller. The reply lists
// the services with their warnings, or the problems.
func Validate(req *donav1.ApplyRequest) (*donav1.ApplyReply, error) {
	if err := checkRequest(req); err != nil {
		return nil, err
	}
	docs, err := parse(req.Files)
	if err != nil {
		return nil, err
	}
	reply := &donav1.ApplyReply{}
	if len(regionDocuments(docs)) > 0 {
		reply.Regions = &donav1.ServiceChanges{}
		rejectLookalikes(regionDocuments(docs))
	}
	for _, d := range docs {
		if d.service == "" {
			continue
		}
		p := &plan{run: &run{request: req}, doc: d, base: &state{}, strict: true, result: &donav1.ServiceChanges{Service: d.service}}
		if !req.Prune {
			p.assumeReferences()
		}
		p.lintChecks()
		want := p.resolveFlags().settings()
		for _, path := range want.paths() {
			p.result.Warnings = append(p.result.Warnings, flagrule.Warnings(want[path].flag())...)
		}
		reply.Services = append(reply.Services, p.result)
	}
	if problems := problemsOf(docs); len(problems) > 0 {
		return &donav1.ApplyReply{Problems: problems}, nil
	}
	return reply, nil
}

// rejectLookalikes checks the names of regions and boundaries as a host without regions would.
func rejectLookalikes(docs []*document) {
	var table *regiontable.Table
	for _, d := range docs {
		for _, name := range slices.Sorted(maps.Keys(d.regions)) {
			next, err := table.With(name, &donav1.Region{Name: name, Boundary: d.regions[name].boundary}, time.Now())
			if err != nil {
				return // a limit, which only a host can apply
			}
			_ = d.report(next.CheckNewNames(table), regionsKey, name) // returns only other errors
			table = next
		}
	}
}

// assumeReferences adds a placeholder for each flag or segment that only the host can have.
func (p *plan) assumeReferences() {
	sections := map[string]map[string]*flag{"flags": p.doc.flags, "segments": p.doc.segments}
	all := slices.AppendSeq(slices.Collect(maps.Values(p.doc.segments)), maps.Values(p.doc.flags))
	var assumed []string
	for _, f := range slices.DeleteFunc(all, func(f *flag) bool { return f == nil }) {
		for _, c := range flagrule.AllConditions(&f.FlagRule) {
			key := flagrule.Reference(c)
			at := flagKeys(key)
			if _, ok := sections[at[0]][at[1]]; key != "" && !ok {
				sections[at[0]][at[1]], assumed = nil, append(assumed, flagrule.Describe(key))
			}
		}
	}
	if slices.Sort(assumed); len(assumed) > 0 {
		p.warn("not in the file, so the host must have: %s", summarize(assumed))
	}
}
