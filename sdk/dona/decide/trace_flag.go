package decide

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/match"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
)

// ExplainFlag is EvaluateFlag with human-readable lines that show each condition tested.
func (p *Program) ExplainFlag(key string, req Request) (FlagResult, []string, error) {
	var res FlagResult
	err := p.evaluateInto(key, &req, &res, true)
	if err != nil || p.flags[res.Index].off != offNot {
		return res, nil, err
	}
	f := p.flags[res.Index]
	if f.extended == nil { // both forms have the same results
		if f.extended, err = new(compiler).extended(f.source); err != nil {
			return res, nil, err
		}
	}
	return res, p.explainRules(&f, &req), nil
}

var verdictNames = map[match.Verdict]string{match.Matched: "match", match.Missed: "no match", match.WrongType: "wrong type"}

// explainRules describes an extended flag's rules up to the one that decides.
func (p *Program) explainRules(f *flag, req *Request) (lines []string) {
	x, e := f.extended, &evaluation{req: req, unit: bucket.Prepare(req.Unit), explaining: true}
	if len(x.prerequisites) > 0 {
		lines = p.explainConditions("", "prerequisites", x.prerequisites, e)
		if p.testAll(x.prerequisites, e) != match.Matched {
			return lines
		}
	}
	h := p.selectOutcome(f, e)
	for i := range x.rules {
		r := &x.rules[i]
		lines = append(lines, p.explainConditions("", fmt.Sprintf("targeting[%d]", i), r.conditions, e)...)
		if len(r.shares) > 1 && p.testAll(r.conditions, e) == match.Matched {
			line := "  split: " + r.bucketing.explain(e)
			for _, s := range r.shares {
				line += fmt.Sprintf("; %s below %d", x.outcomes[s.outcome].name, s.end)
			}
			lines = append(lines, line)
		}
		if h.kind != KindNone && int(h.rule) == i {
			return lines
		}
	}
	if f.limit > 0 {
		lines = append(lines, f.cohort(req))
	}
	return lines
}

func (p *Program) explainConditions(indent, title string, conditions []condition, e *evaluation) []string {
	lines := []string{indent + title + ": " + verdictNames[p.testAll(conditions, e)]}
	for i := range conditions {
		c := &conditions[i]
		v := p.test(c, e)
		line := fmt.Sprintf("%s  %s: %s", indent, shorten(flagrule.FormatConditions(c.source)), verdictNames[v])
		if why := p.explainSubject(c, v, e); why != "" {
			line += " (" + why + ")"
		}
		lines = append(lines, line)
		if c.subject == subjectSegment {
			for j, r := range c.target.extended.rules {
				lines = slices.Concat(lines, p.explainConditions(indent+"    ", fmt.Sprintf("targeting[%d]", j), r.conditions, e))
			}
		}
	}
	return lines
}

func (p *Program) explainSubject(c *condition, v match.Verdict, e *evaluation) string {
	switch {
	case c.subject == subjectCohort:
		return c.bucketing.explain(e)
	case c.subject == subjectFlag:
		_, variant := p.testFlag(c, e)
		line := "it serves " + cmp.Or(variant, "no variant")
		if v == match.WrongType {
			line += ", but could not use " + e.unusable
		}
		return line
	case c.matcher != nil && v == match.WrongType:
		return c.name + " is not " + find(e.req.Attributes, c.name).mismatch(c.matcher)
	case c.subject == subjectAttribute && find(e.req.Attributes, c.name) == nil, c.subject == subjectUnit && e.req.Unit == "":
		return c.name + " is missing"
	}
	return ""
}

// mismatch describes what a matcher requires of an attribute that has the wrong type.
func (a *Attribute) mismatch(m *match.Matcher) string {
	switch a.kind {
	case attributeList:
		return "a list in which every element is " + m.Takes()
	case attributeObject:
		return m.Takes() + " but an object"
	case attributeUnusable:
		return fmt.Sprintf("a string, number, boolean or list of up to %d that is reached through objects only", maxElements)
	}
	return m.Takes()
}

func (b *bucketing) explain(e *evaluation) string {
	name := "unit"
	if b.attribute != "" {
		name = b.attribute
	}
	switch position, v := b.position(e); v {
	case match.Matched:
		return fmt.Sprintf("%s has bucket %d of %d", name, position, b.size)
	case match.WrongType:
		return name + " is not an integer or a string of at most 1,024 bytes"
	}
	return "no " + name + " to hash"
}

// shorten cuts a condition with a long list, and marks the cut.
func shorten(condition string) string {
	if start := fmt.Sprintf("%.200s", condition); start != condition {
		return start + "..."
	}
	return condition
}
