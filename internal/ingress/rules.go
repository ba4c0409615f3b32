package ingress

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	defaultRefresh = 5 * time.Second
	minRefresh     = 100 * time.Millisecond
)

// ingressRoutes is an immutable rule table with the upstream of each of its services.
type ingressRoutes struct {
	table     *ingressrule.Table
	upstreams map[string]*ingressUpstream
}

// Table returns the rules in use. It is empty before Ready, and with Config.Service.
func (i *Ingress) Table() *ingressrule.Table {
	if r := i.routes.Load(); r != nil {
		return r.table
	}
	return &ingressrule.Table{}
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
		if len(i.config.Services) == 0 || slices.Contains(i.config.Services, r.GetService()) {
			rules = append(rules, ingressrule.Rule{Service: r.GetService(), Host: r.GetHost(), PathPrefix: r.GetPathPrefix(), AllowedRegions: r.GetAllowedRegions()})
		}
	}
	table, err := ingressrule.New(rules)
	previous := cmp.Or(i.routes.Load(), &ingressRoutes{})
	next := &ingressRoutes{table: table, upstreams: map[string]*ingressUpstream{}}
	for _, r := range table.Rules() {
		u := cmp.Or(next.upstreams[r.Service], previous.upstreams[r.Service])
		if u == nil {
			u = i.newUpstream(r.Service)
		}
		next.upstreams[r.Service] = u
	}
	i.routes.Store(next)
	return err
}
