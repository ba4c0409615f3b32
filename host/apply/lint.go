package apply

import (
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// suspect reports a likely mistake in the valid setting at keys, unless text is empty.
func (p *plan) suspect(text string, keys ...string) {
	if text != "" && p.strict {
		p.doc.reportf(keys, "%s", text)
	} else if text != "" {
		p.warn("%s: %s", strings.Join(keys, "."), text)
	}
}

// lintFlag rejects the new and changed rules of a flag or segment that cannot do what they say. f has
// its references resolved, old is the stored flag or nil, and file is the declaration.
func (p *plan) lintFlag(f, old *donav1.FlagRule, file strict.Value) {
	for _, m := range flagrule.NewMistakes(old, f) {
		at := []string{"match", strconv.Itoa(m.Rule)}
		switch m.Rule {
		case -1:
			at = []string{"require"}
		case len(f.Targeting):
			at = []string{"percent"}
		}
		p.doc.reportf(append(flagKeys(f.Flag), at...), "%s", m.Text)
	}
	p.lintSpelling(f, old, file)
}

// lintSpelling checks the rules as the file spells them, because quotes confirm an unusual value.
func (p *plan) lintSpelling(f, old *donav1.FlagRule, file strict.Value) {
	for _, list := range []string{"match", "require"} {
		rules := locate(file, list)
		for i := 0; has(file, list) && i < max(1, len(rules.Node().Content)); i++ {
			text := locate(rules, strconv.Itoa(i)).Node().Value
			conditions, _ := flagrule.ParseConditions(text) // those before any arrow
			suspicion := flagrule.RuleWarning(text, conditions)
			if suspicion == "" {
				continue
			}
			part := &donav1.FlagRule{Prerequisites: slices.DeleteFunc(conditions, func(c *donav1.Condition) bool { return c.GetFlag() != "" })}
			if list == "match" && i < len(f.Targeting) {
				part = &donav1.FlagRule{Targeting: f.Targeting[i : i+1]}
			}
			keys := append(flagKeys(f.Flag), list, strconv.Itoa(i))
			if flagrule.Contains(old, part) {
				p.warn("%s: %s", strings.Join(keys, "."), suspicion)
			} else {
				p.doc.reportf(keys, "%s", suspicion)
			}
		}
	}
}

func (p *plan) lintChecks() {
	for _, warning := range safepath.PrefixWarnings(p.doc.rollout.GetRehearseExclude()) {
		p.warn("rollout.rehearse_exclude: %s", warning)
	}
	for _, q := range p.doc.rollout.GetAnalysis() {
		p.suspect(querylint.QueryWarning(q), "rollout")
		if warning := querylint.URLWarning(q); warning != "" {
			p.warn("rollout: %s", warning)
		}
		if advice := querylint.DelayWarning(q); advice != "" {
			p.warn("%s", advice)
		}
		if advice := querylint.AfterPromotionWarning(q); advice != "" {
			p.warn("%s", advice)
		}
	}
}
