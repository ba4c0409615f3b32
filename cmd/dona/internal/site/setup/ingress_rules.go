package setup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// IgnoredRule returns a warning if dona setup manages a proxy on this machine that sends the
// requests of an ingress rule to another service. Otherwise it returns "".
func IgnoredRule(rule *donav1.Ingress) string {
	m := &Machine{root: "/"}
	saved, err := loadState(m)
	if err != nil { // only root can read it
		return ""
	}
	return m.ignoredRule(saved.sites, rule)
}

func (m *Machine) ignoredRule(s sites, rule *donav1.Ingress) string {
	table, err := ingressrule.New([]ingressrule.Rule{{Service: rule.GetService(), Host: rule.GetHost(), PathPrefix: "/"}})
	if err != nil || s.First.Service == "" || s.First.Joined() {
		return ""
	}
	text, err := m.read(proxyEnv)
	if err != nil { // it is about to be created
		text = initialProxyEnv(s.First, false)
	}
	var defaultService string // empty if the user has made the proxy follow the rules
	if values := envFile(text).flagValues("PROXY_ARGS", "--service"); len(values) > 0 {
		defaultService = values[len(values)-1]
	}
	names := s.names()
	candidates := slices.Sorted(maps.Keys(names))
	if s.First.Listen != "" { // the server in front may forward any name
		candidates = append(candidates, rule.GetHost())
	}
	for _, name := range candidates {
		_, matches := table.Resolve(name, "/")
		actual := cmp.Or(names[name], defaultService)
		if matches && s.serves(actual) && actual != rule.GetService() {
			return fmt.Sprintf("the proxy of dona setup ignores the ingress rule for %s, and sends %s to %s; to serve %[1]s, give it a name of its own with dona setup %[1]s --domain",
				rule.GetService(), name, actual)
		}
	}
	return ""
}

// warnAboutRules does nothing if the host is not running.
func (p *Plan) warnAboutRules(ctx context.Context) {
	out, err := p.machine.run(ctx, nil, asOperator("ingress", "list", "--json")...)
	var reply donav1.StatusReply
	if err != nil || protojson.Unmarshal([]byte(out), &reply) != nil {
		return
	}
	for _, rule := range reply.GetIngresses() {
		if warning := p.machine.ignoredRule(p.next, rule); warning != "" && !slices.Contains(p.Warnings, warning) {
			p.Warnings = append(p.Warnings, warning)
		}
	}
}
