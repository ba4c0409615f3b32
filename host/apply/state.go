package apply

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// state is everything in the store that a plan depends on.
type state struct {
	service   string
	exists    bool
	policy    *donav1.ServicePolicy
	hold      *bool // nil if unset
	plaintext *bool // nil unless an admin has set it
	flags     []*donav1.FlagRule
	infos     map[string]*donav1.FlagInfo
	ingress   []*donav1.Ingress
	access    sharing.Access
	template  *donav1.StartRolloutRequest
	traffic   traffic

	disabledByFile map[string]bool // by flag; a change also changes the flag's version
}

func (a *Applier) load(tx store.ReadTx, name string) (*state, error) {
	s := &state{service: name, infos: map[string]*donav1.FlagInfo{}, disabledByFile: map[string]bool{}}
	var errs [9]error // continuing after a cache miss lets a remote store batch the reads
	s.exists, errs[0] = a.Plane.Exists(tx, name)
	s.policy, errs[1] = a.Plane.Policy(tx, name)
	s.hold, errs[7] = a.Plane.HoldSetting(tx, name)
	s.plaintext, errs[8] = connections.PlaintextSetting(tx, name)
	states, err := flags.States(tx, name)
	for _, f := range states {
		s.flags, s.infos[f.Rule.Flag] = append(s.flags, f.Rule), f.Info
		s.disabledByFile[f.Rule.Flag] = f.DisabledByFile
	}
	errs[2] = err
	s.ingress, errs[3] = a.Plane.Ingresses(tx, name)
	s.access, errs[4] = sharing.Load(tx, name)
	s.template, errs[5] = a.Plane.RolloutTemplate(tx, name)
	s.traffic, errs[6] = a.loadTraffic(tx, name)
	return s, cmp.Or(errs[:]...)
}

func equal[M proto.Message](a, b M) bool { return proto.Equal(a, b) }

func (s *state) equal(o *state) bool {
	if !reflect.DeepEqual(s.plaintext, o.plaintext) {
		return false
	}
	if !equal(s.access.Rule, o.access.Rule) || s.access.Origin != o.access.Origin {
		return false
	}
	return s.exists == o.exists && equal(s.policy, o.policy) && slices.EqualFunc(s.flags, o.flags, equal) && maps.EqualFunc(s.infos, o.infos, equal) &&
		slices.EqualFunc(s.ingress, o.ingress, equal) && equal(s.template, o.template) && s.traffic.equal(o.traffic)
}

func (s *state) spec() *spec {
	out, p := newSpec(), s.policy
	out.service, out.variant = s.service, s.traffic.desired()
	out.residency, out.ingress, out.rollout = p.Residency, s.ingress, s.template
	if !s.access.IsDefault() {
		out.sharing = s.access.Rule
	}
	if p.CrossBoundary {
		out.crossBoundary = &p.CrossBoundary
	}
	if p.Strategy != "" || p.StrategyConfig != nil {
		out.strategy = &plugin{cmp.Or(p.Strategy, defaultStrategy), p.StrategyConfig}
	}
	if p.Probe != "" {
		out.probe = &plugin{p.Probe, p.ProbeConfig}
	}
	out.hold, out.plaintext = s.hold, s.plaintext
	if p.LastResortDisabled {
		out.lastResort = new(false)
	}
	if p.UpstreamTimeoutMs > 0 {
		out.upstreamTimeoutMs = &p.UpstreamTimeoutMs
	}
	if len(p.Reporters) > 0 {
		out.reporters = &p.Reporters
	}
	if len(p.OpenPaths) > 0 {
		out.openPaths = &p.OpenPaths
	}
	if p.AuditPerBatch {
		out.auditPerBatch = &p.AuditPerBatch
	}
	for _, rule := range s.flags {
		out.addFlag(copyFlag(rule, s.infos[rule.Flag], s.flags))
	}
	return out
}

func (s *spec) addFlag(f *flag) {
	if name, ok := strings.CutPrefix(f.Flag, flagrule.SegmentPrefix); ok {
		s.segments[name] = f
	} else {
		s.flags[name] = f
	}
}

func copyFlag(rule *donav1.FlagRule, info *donav1.FlagInfo, others []*donav1.FlagRule) *flag {
	f := &flag{others: others}
	proto.Merge(&f.FlagRule, rule)
	proto.Merge(&f.info, info)
	return f
}

// redacted returns a spec without the literal secrets in its plugin configurations.
func (a *Applier) redacted(s *spec) *spec {
	if a.Redact == nil {
		return s
	}
	out := *s
	if p := s.strategy; p != nil && p.config != nil {
		out.strategy = &plugin{p.name, a.Redact(plugins.ID{Kind: plugins.KindStrategy, Name: strategyName(p.name)}, p.config)}
	}
	if p := s.probe; p != nil && p.config != nil {
		out.probe = &plugin{p.name, a.Redact(plugins.ID{Kind: plugins.KindProbe, Name: p.name}, p.config)}
	}
	out.rollout = proto.CloneOf(s.rollout)
	for _, q := range out.rollout.GetAnalysis() {
		if q.Config != nil {
			q.Config = a.Redact(plugins.ID{Kind: plugins.KindAnalysis, Name: cmp.Or(q.Provider, "prometheus")}, q.Config)
		}
	}
	return &out
}

func strategyName(name string) string {
	if name == defaultStrategy {
		return service.DefaultStrategy
	}
	return name
}

// export derives the revision from redacted text, so that it cannot be used to guess secrets.
func (a *Applier) export(s *spec) *donav1.ExportReply {
	content := render(a.redacted(s).codec())
	return &donav1.ExportReply{Content: content, Revision: fmt.Sprintf("%.8x", sha256.Sum256([]byte(content)))}
}
