package apply

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A setting is the unit that is compared, replaced or pruned. Its requests are those of
// the individual RPCs, so that they get the same authorization, checks and audit entries.
// The exception is the rollout template, which is unset with an Empty.
type setting struct {
	path       string
	keys       []string // its place in the document
	form       codec    // unset for a flag, which is costly to bind and seldom rendered
	set, unset proto.Message
	source     *flag // nil for other settings
}

const holdPath = "policy.hold_new_variants"

// text is canonical: equal settings have equal text, however they were written.
func (s *setting) text() string {
	if s == nil {
		return ""
	}
	if s.source != nil {
		return render(s.source.codec())
	}
	return render(s.form)
}

// equal reports whether two settings have the same text. It renders them only if their messages
// differ, which those of equal settings can, for example in the order of a set. other may be nil.
func (s *setting) equal(other *setting) bool {
	if other == nil {
		return false
	}
	return s.sameMessages(other) || s.text() == other.text()
}

// sameMessages ignores a flag's version, which only the host sets.
func (s *setting) sameMessages(other *setting) bool {
	if s.source == nil || other.source == nil {
		return proto.Equal(s.set, other.set)
	}
	rule := proto.CloneOf(s.flag())
	rule.Version = other.flag().Version
	return proto.Equal(rule, other.flag()) && proto.Equal(&s.source.info, &other.source.info)
}

// isDefault reports whether the setting is absent or has the same effect, which no flag has.
func (s *setting) isDefault() bool {
	return s == nil || s.source == nil && proto.Equal(s.set, s.unset)
}

func (s *setting) flag() *donav1.FlagRule {
	if s == nil {
		return nil
	}
	req, _ := s.set.(*donav1.SetFlagRequest)
	return req.GetRule()
}

// settings are indexed by path.
type settings map[string]*setting

func (all settings) add(form codec, set, unset proto.Message, keys ...string) {
	path := strings.Join(keys, ".")
	all[path] = &setting{path: path, keys: keys, form: form, set: set, unset: unset}
}

func (all settings) paths() []string { return slices.Sorted(maps.Keys(all)) }

func (s *spec) settings() settings {
	all := s.policySettings()
	addFlags := func(section string, flags map[string]*flag) {
		for name, f := range flags {
			all.add(codec{}, &donav1.SetFlagRequest{Rule: &f.FlagRule, Info: &f.info, DisabledByFile: f.disabledByFile}, &donav1.SetFlagRequest{Rule: &f.FlagRule, Delete: true}, section, name)
			all[section+"."+name].source = f
		}
	}
	addFlags("segments", s.segments)
	addFlags("flags", s.flags)
	for i, r := range s.ingress {
		if r == nil {
			continue
		}
		path := "ingress." + r.Host + r.PathPrefix
		all[path] = &setting{path: path, keys: []string{"ingress", strconv.Itoa(i)}, form: ingressCodec(r),
			set:   &donav1.SetIngressRequest{Service: s.service, Host: r.Host, PathPrefix: r.PathPrefix, AllowedRegions: r.AllowedRegions, ClearRegions: len(r.AllowedRegions) == 0},
			unset: &donav1.SetIngressRequest{Service: s.service, Host: r.Host, PathPrefix: r.PathPrefix, Delete: true}}
	}
	if r := s.sharing; r != nil {
		set := &donav1.SetSharedServiceRequest{
			Service: s.service, Consumers: r.Consumers, Nobody: len(r.Consumers) == 0,
			AllowedRegions: r.AllowedRegions, ClearRegions: len(r.AllowedRegions) == 0,
		}
		all.add(sharingCodec(r), set, &donav1.SetSharedServiceRequest{Service: s.service, Delete: true}, "sharing")
	}
	if s.rollout != nil {
		template := proto.CloneOf(s.rollout)
		template.Service = s.service
		all.add(templateCodec(template), template, &donav1.Empty{}, "rollout")
	}
	return all
}

func (s *spec) policySettings() settings {
	type request = donav1.SetServicePolicyRequest
	all := settings{}
	add := func(key string, form codec, set, unset *request) {
		set.Service, unset.Service = s.service, s.service
		all.add(form, set, unset, "policy", key)
	}
	if s.residency != nil {
		add("residency", residencyCodec(s.residency), &request{Residency: s.residency}, &request{ClearResidency: true})
	}
	if s.crossBoundary != nil {
		add("cross_boundary", boolean(s.crossBoundary), &request{CrossBoundary: s.crossBoundary}, &request{CrossBoundary: new(false)})
	}
	if s.plaintext != nil {
		add("plaintext", boolean(s.plaintext), &request{Plaintext: s.plaintext}, &request{}) // never pruned
	}
	if p := s.openPaths; p != nil {
		add("open_paths", openPathsCodec(p), &request{OpenPaths: *p, ClearOpenPaths: len(*p) == 0}, &request{ClearOpenPaths: true})
	}
	if p := s.strategy; p != nil {
		add("strategy", pluginCodec(p), &request{Strategy: p.name, StrategyConfig: p.config}, &request{Strategy: defaultStrategy})
	}
	if p := s.probe; p != nil {
		add("probe", pluginCodec(p), &request{Probe: p.name, ProbeConfig: p.config}, &request{Probe: noProbe})
	}
	if s.hold != nil {
		add("hold_new_variants", boolean(s.hold), &request{HoldNewVariants: s.hold}, &request{}) // see transaction.setHold
	}
	if s.lastResort != nil {
		add("last_resort", boolean(s.lastResort), &request{LastResort: s.lastResort}, &request{LastResort: new(true)})
	}
	if ms := s.upstreamTimeoutMs; ms != nil {
		add("upstream_timeout", timeoutCodec(ms), &request{UpstreamTimeoutMs: ms}, &request{UpstreamTimeoutMs: new(uint32(0))})
	}
	if r := s.reporters; r != nil {
		add("reporters", reportersCodec(r), &request{Reporters: *r, ClearReporters: len(*r) == 0}, &request{ClearReporters: true})
	}
	if s.auditPerBatch != nil {
		add("audit_per_batch", boolean(s.auditPerBatch), &request{AuditPerBatch: s.auditPerBatch}, &request{AuditPerBatch: new(false)})
	}
	return all
}

// needsReset reports whether an update requires the old setting to be removed first:
// SetFlag rejects a new type, and SetServicePolicy keeps an omitted plugin configuration.
func needsReset(old, next *setting) bool {
	if before, ok := old.set.(*donav1.SetServicePolicyRequest); ok {
		after := next.set.(*donav1.SetServicePolicyRequest)
		return before.Strategy == after.Strategy && before.Probe == after.Probe &&
			(before.StrategyConfig != nil || before.ProbeConfig != nil) && after.StrategyConfig == nil && after.ProbeConfig == nil
	}
	return old.flag().GetType() != next.flag().GetType()
}
