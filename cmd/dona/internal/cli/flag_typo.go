package cli

import (
	"strings"

	"github.com/spf13/cobra"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

// warnAboutTypo reports a write that was probably meant for another flag, such as a
// mistyped kill switch. config is the service's snapshot after the write.
func (a *app) warnAboutTypo(c *connection, config *donav1.ConfigSnapshot, old, now *donav1.FlagRule) {
	empty := func(f *donav1.FlagRule) bool {
		return flagrule.Routes(f) && f.GetRolloutVariant() == "" && len(f.GetTargeting()) == 0
	}
	var problem string
	switch {
	case old == nil && (now.Disabled || empty(now)):
		problem = "did not exist and was created; no existing flag was changed"
	case empty(old) && empty(now):
		problem = "has no rules, so this has no effect"
	default:
		return
	}
	var keys []string
	for _, f := range config.Flags {
		keys = append(keys, f.Flag)
	}
	hint := suggest("flag", now.Flag, keys)
	if hint == "" && len(config.Endpoints) == 0 {
		// The write succeeded, so an error costs only the suggestion.
		reply, _ := call(c, "services", c.control.ListServices, &donav1.ListServicesRequest{})
		hint = suggest("service", config.Service, reply.GetServices())
	}
	a.warnAboutFlag("flag %s of %s %s%s", now.Flag, config.Service, problem, hint)
}

// suggest proposes up to three similar names, by the same rule as for a mistyped command.
func suggest(noun, typed string, names []string) string {
	candidates := cobra.Command{SuggestionsMinimumDistance: 2}
	for _, name := range names {
		if name != typed {
			candidates.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
		}
	}
	near := candidates.SuggestionsFor(typed)
	if len(near) == 0 {
		return ""
	}
	return ". Did you mean " + noun + " " + strings.Join(near[:min(len(near), 3)], " or ") + "?"
}
