package apply

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

var (
	quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	bareWord   = regexp.MustCompile("^[^\\pZ\\pC,()\\[\\]{}\"'`\\p{Pi}\\p{Pf}„‚「]+$")
)

// requoter returns a function that repairs an export of a version up to 0.2.0, which did
// not quote values such as a;b. It adds the quotes only to rules that the service already
// has, and reports whether it changed the document.
func (r *run) requoter(ctx context.Context) func(*document) bool {
	visited := map[string]bool{}
	return func(d *document) bool {
		if visited[d.service] || r.caller.CheckService(d.service) != nil {
			return false
		}
		visited[d.service] = true
		var flags []*donav1.FlagRule
		_ = r.Store.View(ctx, func(tx store.ReadTx) (err error) { // planning reads them again, and reports the error
			flags, err = r.Plane.Flags(tx, d.service)
			return err
		})
		quoted := map[string]string{}
		for _, f := range flags {
			rules := slices.Clone(f.Targeting)
			for _, c := range f.Prerequisites {
				rules = append(rules, &donav1.TargetingRule{Conditions: []*donav1.Condition{c}})
			}
			for _, t := range rules {
				if text, released := flagrule.Format(t), releasedFormat(t); released != text {
					quoted[released] = text
				}
			}
		}
		return resolveRules([]*yaml.Node{d.root}, quoted) > 0
	}
}

// releasedFormat writes a rule without the quotes around values that are single words.
func releasedFormat(t *donav1.TargetingRule) string {
	values := map[string]bool{}
	for _, c := range flagrule.Conditions(t) {
		for _, v := range c.Values {
			values[v] = true
		}
	}
	return quotedText.ReplaceAllStringFunc(flagrule.Format(t), func(text string) string {
		if v, _ := strconv.Unquote(text); values[v] && bareWord.MatchString(v) && !strings.Contains(v, "->") {
			return v
		}
		return text
	})
}
