package ingress

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	defaultRefresh = 5 * time.Second
	minRefresh     = 100 * time.Millisecond
)

var (
	// replyHidden does not show a visitor that the route differs from one without endpoints.
	replyHidden = new(*replyNoEndpoint)
	errHidden   = errors.New("this proxy may not use the request's ingress rule; find its service with dona ingress list, and see dona share show")
)

// ingressRoutes is an immutable rule table with the upstream of each of its services.
type ingressRoutes struct {
	table     *ingressrule.Table
	upstreams map[string]*ingressUpstream
}

// usable returns the rules that are not hidden.
func (r *ingressRoutes) usable() []ingressrule.Rule {
	return slices.DeleteFunc(r.table.Rules(), func(rule ingressrule.Rule) bool { return rule.Service == ingressrule.Hidden })
}

// Rules returns the rules that lead to a service. There are none before Ready, and with Config.Service.
func (i *Ingress) Rules() []ingressrule.Rule {
	if r := i.routes.Load(); r != nil {
		return r.usable()
	}
	return nil
}

// Ready implements dona.Ingress.Ready, which documents it.
func (i *Ingress) Ready(ctx context.Context) error {
	if i.only != nil {
		return i.only.site.Ready(ctx)
	}
	return i.rules.Ready(ctx)
}

// Problem implements dona.Ingress.Problem, which documents it.
func (i *Ingress) Problem() error {
	if i.only != nil {
		return i.only.site.Status().Problem
	}
	return i.rules.Problem()
}

// use routes by the valid rules and starts to watch their services. The error lists
// the invalid rules.
func (i *Ingress) use(list []*donav1.Ingress) error {
	var rules []ingressrule.Rule
	for _, r := range list {
		rule := ingressrule.Rule{Service: r.GetService(), Host: r.GetHost(), PathPrefix: r.GetPathPrefix(), AllowedRegions: r.GetAllowedRegions()}
		if len(i.config.Services) > 0 && !slices.Contains(i.config.Services, rule.Service) {
			rule.Service = ingressrule.Hidden
		}
		rules = append(rules, rule)
	}
	table, err := ingressrule.New(rules)
	previous := cmp.Or(i.routes.Load(), &ingressRoutes{})
	next := &ingressRoutes{table: table, upstreams: map[string]*ingressUpstream{}}
	for _, r := range next.usable() {
		u := cmp.Or(next.upstreams[r.Service], previous.upstreams[r.Service])
		if u == nil {
			u = i.newUpstream(r.Service)
		}
		next.upstreams[r.Service] = u
	}
	i.routes.Store(next)
	return err
}
