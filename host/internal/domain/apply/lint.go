package apply

import (
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/host/config/strict"
	"github.com/dodona-project/dodona/internal/inputlint"
	"github.com/dodona-project/dodona/internal/querylint"
	"github.com/dodona-project/dodona/internal/safepath"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

// suspect reports a likely mistake in the valid setting at keys, unless text is empty.
func (p *plan) suspect(text string, keys ...string) {
	if text != "" && p.strict {
		p.doc.reportf(keys, "%s", text)
	} else if text != "" {
		p.warn("%s: %s", strings.Join(keys, "."), text)
	}
}

// lintRules checks the rules of a flag or segment as its file spells them.
func (p *plan) lintRules(key string, file strict.Value) {
	for _, list := range []string{"match", "require"} {
		rules := locate(file, list)
		for i := 0; has(file, list) && i < max(1, len(rules.Node().Content)); i++ {
			text := locate(rules, strconv.Itoa(i)).Node().Value
			conditions, _ := flagrule.ParseConditions(text) // those before any arrow
			p.suspect(inputlint.RuleWarning(text, conditions), append(flagKeys(key), list, strconv.Itoa(i))...)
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
