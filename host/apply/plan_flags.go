package apply

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// resolveFlags returns the document's spec with flags that are ready to store, and
// validates the references that the service will have afterwards.
func (p *plan) resolveFlags() *spec {
	want, final, invalid := *p.doc.spec, map[string]*donav1.FlagRule{}, map[string]bool{}
	stored, rules := map[string]*flag{}, map[string]*donav1.FlagRule{}
	for _, f := range p.base.flags {
		rules[f.Flag] = f
		if stored[f.Flag] = copyFlag(f, p.base.infos[f.Flag], nil); !p.prune {
			final[f.Flag] = f
		}
	}
	var declared []*flag
	files := map[string]strict.Value{} // the declarations, by key
	declare := func(prefix string, kind donav1.FlagType, source map[string]*flag) {
		for _, name := range slices.Sorted(maps.Keys(source)) {
			if key := prefix + name; source[name] == nil { // a placeholder avoids follow-up errors
				final[key], invalid[key] = &donav1.FlagRule{Flag: key, Type: kind}, true
			} else {
				f := p.merge(key, source[name], stored[key])
				files[key] = source[name].source
				final[key], declared = &f.FlagRule, append(declared, f)
			}
		}
	}
	declare(flagrule.SegmentPrefix, donav1.FlagType_FLAG_TYPE_SEGMENT, want.segments)
	declare("", donav1.FlagType_FLAG_TYPE_UNSPECIFIED, want.flags)

	// Pruning a kill switch would leave callers with the default in their code, and a
	// later apply could create it enabled.
	var retain func(f *flag)
	retain = func(f *flag) {
		if final[f.Flag] == nil {
			final[f.Flag], declared = &f.FlagRule, append(declared, f)
		}
		for _, c := range flagrule.AllConditions(final[f.Flag]) {
			if key := flagrule.Reference(c); stored[key] != nil && final[key] == nil {
				p.warn("%s is not deleted, because flag %s stays disabled and depends on it", flagrule.Describe(key), f.Flag)
				retain(stored[key])
			}
		}
	}
	for _, f := range p.base.flags {
		if p.staysOff(f) && (!p.base.disabledByFile[f.Flag] || final[f.Flag].GetDisabled()) {
			if final[f.Flag] == nil {
				p.warnStaysOff(f, " and is not deleted", "delete")
			}
			retain(stored[f.Flag])
		}
	}

	p.checkEnable(rules, final)

	all := slices.Collect(maps.Values(final))
	want.segments, want.flags = map[string]*flag{}, map[string]*flag{}
	for _, f := range declared {
		f.others = all
		f.disabledByFile = (f.disabledByFile || p.base.disabledByFile[f.Flag]) && !p.restoresKillSwitch(f.Flag)
		want.addFlag(f)
		p.resolveReferences(&f.FlagRule, final, invalid)
		if file, inFile := files[f.Flag]; inFile {
			p.lintFlag(&f.FlagRule, rules[f.Flag], file)
		}
	}
	before, after := flagrule.NewGraph(p.base.flags), flagrule.NewGraph(all)
	for _, key := range slices.Sorted(maps.Keys(final)) {
		// An error that the service already has blocks nothing.
		if err := after.Check(key); err != nil && fmt.Sprint(before.Check(key)) != err.Error() {
			p.doc.reportf(flagKeys(key), "%v", err)
		}
	}
	return &want
}

// checkEnable rejects an entry of --enable that cannot take effect. One that already has is only
// a warning, so that the command can be repeated.
func (p *plan) checkEnable(stored, final map[string]*donav1.FlagRule) {
	for _, entry := range p.request.Enable {
		key, ofService := strings.CutPrefix(entry, p.doc.service+"/")
		switch {
		case !ofService, limits.Name(key) != nil: // see run.validate
		case final[key].GetDisabled():
			p.doc.reportf(flagKeys(key), "would stay disabled despite --enable; declare the flag in the file, without disabled: true")
		case final[key] == nil && !p.prune:
			p.doc.reportf([]string{"service"}, "has no flag %s; correct --enable %s", limits.Quote(key), entry)
		case !stored[key].GetDisabled():
			p.warn("--enable %s has no effect: the service has no such disabled flag", entry)
		}
	}
}

// resolveReferences replaces the values in a flag's flag(NAME) conditions with their names.
func (p *plan) resolveReferences(f *donav1.FlagRule, final map[string]*donav1.FlagRule, invalid map[string]bool) {
	for _, c := range flagrule.AllConditions(f) {
		target := final[c.GetFlag()]
		if target == nil || invalid[target.Flag] {
			continue
		}
		err := flagrule.ResolveReference(c, target)
		for i := 0; err == nil && flagrule.Routes(target) && i < len(c.Values); i++ {
			err = refusal.Check("the variant of flag("+target.Flag+")", limits.Name(c.Values[i]))
		}
		if err != nil && (!slices.Equal(c.Values, []string{"true"}) || !p.base.refers(f.Flag, target.Flag)) {
			p.doc.reportf(flagKeys(f.Flag), "%v", err)
		}
	}
}

// merge returns the flag to store for a declared one. old is the stored flag, or nil.
func (p *plan) merge(key string, declared, old *flag) *flag {
	f, file := copyFlag(&declared.FlagRule, &declared.info, nil), declared.source
	f.Service, f.Flag = p.doc.service, key
	flagrule.Mark(&f.FlagRule)
	f.disabledByFile = f.Disabled && (old == nil || !old.Disabled) // an export that repeats a kill switch does not count
	if old == nil {
		old = &flag{}
	}
	keep := func(name string, value *string, stored string) {
		if !has(file, name) && !p.prune && stored != "" {
			*value, p.kept = stored, append(p.kept, strings.Join(append(flagKeys(key), name), "."))
		}
	}
	keep("description", &f.info.Description, old.info.Description)
	keep("owner", &f.info.Owner, old.info.Owner)
	if old.info.ServerOnly && !has(file, "server_only") {
		f.info.ServerOnly = true
		p.warn("flag %s stays server-only; to show it to browsers, set server_only: false", key)
	} else if old.info.ServerOnly && !f.info.ServerOnly {
		p.warn("flag %s is no longer server-only: browsers can read it", key)
	}

	fileEnables := p.base.disabledByFile[key] && has(file, "disabled") && !f.Disabled
	if p.staysOff(&old.FlagRule) && !fileEnables {
		// A disabled flag serves its default, so a new default could turn the feature on.
		sameResult := f.Type == old.Type && served(&f.FlagRule, f.DefaultVariant) == served(&old.FlagRule, old.DefaultVariant)
		switch {
		case f.Disabled && !sameResult:
			p.warn("flag %s is disabled, so all users get its new default", key)
		case !sameResult:
			p.warnStaysOff(&old.FlagRule, " and keeps its definition, because the file changes its default or type", "enable")
			return copyFlag(&old.FlagRule, &f.info, nil)
		case !f.Disabled:
			p.warnStaysOff(&old.FlagRule, "", "enable")
		}
		f.Disabled = true
	}
	if f.Type == donav1.FlagType_FLAG_TYPE_BOOL && rolloutShare(&f.FlagRule) > 0 && !has(file, "value") {
		p.completeValue(&f.FlagRule, &old.FlagRule)
	}
	keepSpelling(&f.FlagRule, &old.FlagRule)
	for _, v := range f.Values {
		switch err := flagrule.CheckValueName(&f.FlagRule, v.Variant); {
		case err == nil:
		case declared.misleadingNames || fmt.Sprint(flagrule.CheckValueName(&old.FlagRule, v.Variant)) == err.Error():
			p.warn("flag %s: %v; rename it", key, err)
		default:
			p.doc.reportf([]string{"flags", key, "values", v.Variant}, "%v; rename it, or write the value where it is used", err)
		}
	}
	return f
}

// completeValue handles a bool flag whose percentage has no value in the file. The value
// was read as the opposite of the default, but a new default must not invert it.
func (p *plan) completeValue(f, old *donav1.FlagRule) {
	var current string
	if old.Type == f.Type && rolloutShare(old) > 0 {
		current = served(old, old.RolloutVariant)
	}
	switch defaultTrue := served(f, f.DefaultVariant) == "true"; {
	case defaultTrue && current != "":
		if current == "true" {
			f.RolloutVariant = f.DefaultVariant
		}
		p.warn("flag %s keeps serving %s to its percentage; add value: %[2]s to the file", f.Flag, current)
	case defaultTrue:
		p.doc.reportf([]string{"flags", f.Flag, "percent"}, "turns the flag off for these users, because the default is true; add value: false to confirm that")
	case current == "false" && served(old, old.DefaultVariant) == "true":
		p.warn("flag %s served false to its percentage and now serves true; add value: true or value: false", f.Flag)
	}
}

// served returns the canonical JSON of a variant, or "" if the flag has no such value.
func served(f *donav1.FlagRule, variant string) string {
	if i := slices.IndexFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Variant == variant }); i >= 0 {
		return flagrule.Canonical(f.Values[i].Json)
	}
	return ""
}

// staysOff reports whether a stored flag is disabled and the request does not release it.
func (p *plan) staysOff(old *donav1.FlagRule) bool {
	return old.Disabled && !slices.Contains(p.request.Enable, p.doc.service+"/"+old.Flag)
}

func (p *plan) warnStaysOff(f *donav1.FlagRule, detail, action string) {
	p.warn("flag %s stays disabled%s; to %s it, apply with --enable %s/%[1]s", f.Flag, detail, action, p.doc.service)
}

// refers reports whether a stored flag has the condition flag(target) without other values.
func (s *state) refers(key, target string) bool {
	return slices.ContainsFunc(s.flags, func(f *donav1.FlagRule) bool {
		return f.Flag == key && slices.ContainsFunc(flagrule.AllConditions(f), func(c *donav1.Condition) bool {
			return c.GetFlag() == target && slices.Equal(c.Values, []string{"true"})
		})
	})
}

func flagKeys(key string) []string {
	if name, ok := strings.CutPrefix(key, flagrule.SegmentPrefix); ok {
		return []string{"segments", name}
	}
	return []string{"flags", key}
}
