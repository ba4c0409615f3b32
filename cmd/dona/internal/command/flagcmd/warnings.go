package flagcmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// warnAboutTypo reports a write that was probably meant for another flag, such as a
// mistyped kill switch. config is the service's snapshot after the write.
func warnAboutTypo(a *cliapp.App, c *cliapp.Conn, config *donav1.ConfigSnapshot, old, now *donav1.FlagRule) {
	var problem string
	switch {
	case old == nil && (now.Disabled || isEmpty(now)):
		problem = "did not exist and was created; no existing flag was changed"
	case isEmpty(old) && isEmpty(now):
		problem = "has no rules, so this has no effect"
	default:
		return
	}
	hint := suggestIntended(c, config, now)
	if hint == "" && !flagrule.Routes(now) && (now.RolloutVariant != "" || len(now.Targeting) > 0) {
		return // a complete definition that starts disabled
	}
	a.Warnf("flag %s of %s %s%s", now.Flag, config.Service, problem, hint)
}

// isEmpty reports whether f is a routing flag that selects no variant. A nil flag is empty.
func isEmpty(f *donav1.FlagRule) bool {
	return flagrule.Routes(f) && f.GetRolloutVariant() == "" && len(f.GetTargeting()) == 0
}

// suggestIntended proposes the flag or the service that a write of f may have been meant for.
// config is nil if the service does not exist.
func suggestIntended(c *cliapp.Conn, config *donav1.ConfigSnapshot, f *donav1.FlagRule) string {
	var keys []string
	for _, other := range config.GetFlags() {
		keys = append(keys, other.Flag)
	}
	hint := suggest("flag", f.Flag, keys)
	if hint != "" || len(config.GetEndpoints()) > 0 {
		return hint
	}
	reply, _ := cliapp.Call(c, "services", c.Control.ListServices, &donav1.ListServicesRequest{}) // an error costs only the suggestion
	return suggest("service", cmp.Or(config.GetService(), f.Service), reply.GetServices())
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

func warnAboutDefinition(a *cliapp.App, f *donav1.FlagRule) {
	for _, warning := range flagrule.Warnings(f) {
		a.Warnf("%s", warning)
	}
	for _, v := range f.GetValues() {
		if err := flagrule.CheckValueName(f, v.Variant); err != nil {
			a.Warnf("flag %s: %v; rename it", f.Flag, err)
		}
	}
}

func warnAboutQuarantine(a *cliapp.App, f *donav1.FlagRule, config *donav1.ConfigSnapshot) {
	for _, warning := range flagrule.QuarantineWarnings(f, config.GetQuarantinedVariants()) {
		a.Warnf("%s", warning)
	}
}

func warnAboutRouting(a *cliapp.App, now *donav1.FlagRule, config *donav1.ConfigSnapshot) {
	warnAboutQuarantine(a, now, config)
	missing := slices.DeleteFunc(flagrule.Selects(now), func(variant string) bool {
		hasEndpoint := slices.ContainsFunc(config.Endpoints, func(e *donav1.Endpoint) bool { return e.Variant == variant })
		return hasEndpoint || slices.Contains(config.QuarantinedVariants, variant)
	})
	if len(missing) > 0 {
		a.Warnf("flag %s routes to a variant without endpoints: %s. To return a value instead, delete the flag and create it with --type",
			now.Flag, strings.Join(missing, ", "))
	}
}

// warnAboutXDS prints the status warnings on how xDS clients route differently: all of
// them, or those about one flag.
func warnAboutXDS(a *cliapp.App, warnings []string, key string) {
	for _, w := range warnings {
		if strings.HasPrefix(w, "xDS clients ") && (key == "" || strings.Contains(w, "flag "+key+":") || strings.Contains(w, "flag "+key+" ")) {
			a.Warnf("%s", w)
		}
	}
}
