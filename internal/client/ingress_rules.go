package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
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

// Ready implements dona.Ingress.Ready, which documents it.
func (i *Ingress) Ready(ctx context.Context) error {
	if i.only != nil {
		return i.only.service.Ready(ctx)
	}
	if i.routes.Load() != nil && i.client.ctx.Err() == nil {
		return nil
	}
	select {
	case <-i.ready:
		return nil
	case <-ctx.Done():
		err := fmt.Errorf("wait for the ingress rules: %w", context.Cause(ctx))
		if problem := i.Problem(); problem != nil {
			err = fmt.Errorf("%w: %w", err, problem)
		}
		return err
	case <-i.client.ctx.Done():
		return ErrClosed
	}
}

// Table returns the rules in use. It is empty before Ready, and with IngressConfig.Service.
func (i *Ingress) Table() *ingressrule.Table {
	if r := i.routes.Load(); r != nil {
		return r.table
	}
	return &ingressrule.Table{}
}

// Problem implements dona.Ingress.Problem, which documents it.
func (i *Ingress) Problem() error {
	if i.only != nil {
		return i.only.service.Status().Problem
	}
	if err := i.problem.Load(); err != nil {
		return *err
	}
	return nil
}

func (i *Ingress) follow(ctx context.Context, h *host, start *startup) {
	c := i.client
	reconnect := c.newReconnector()
	for h != nil {
		start.try(h)
		err := i.watch(ctx, h, start, reconnect)
		if ctx.Err() != nil {
			return
		}
		c.note(h, err)
		if isDenial(err) {
			start.end()
		}
		start.Lock()
		start.hostFailed(h, err)
		start.Unlock()
		i.setProblem(h, err)
		if storeProblem(err) {
			reconnect.retry.Applied()
		}
		h = reconnect.wait(ctx, h, err, min(i.config.Refresh, reconnect.retry.Next(c.another(h))))
	}
}

func (i *Ingress) watchRequest() *donav1.WatchIngressRequest {
	return &donav1.WatchIngressRequest{CallerService: i.client.opts.CallerService, CallerRegion: i.client.opts.CallerRegion}
}

func (i *Ingress) probe(ctx context.Context, h *host) (apply func(), err error) {
	api, err := i.client.api(ctx, h)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := api.WatchIngress(ctx, i.watchRequest())
	if err != nil {
		return nil, err
	}
	list, err := stream.Recv()
	switch {
	case isDenial(err):
		return func() { i.setProblem(h, err) }, nil
	case err != nil:
		return nil, err
	case cachedOnly(stream):
		return func() { i.takeStale(list, h) }, errNoStore
	}
	return func() { i.take(list, h) }, nil
}

func (i *Ingress) take(list *donav1.IngressRules, h *host) {
	i.setProblem(h, i.use(list.GetRules()))
	i.saveCached(list.GetRules())
}

func (i *Ingress) takeStale(list *donav1.IngressRules, h *host) {
	if i.routes.Load() == nil { // rules have no version, so the ones in use may be newer
		i.take(list, h)
	}
}

// watch applies each list of rules that h sends, and returns the error that ends the stream.
func (i *Ingress) watch(ctx context.Context, h *host, start *startup, reconnect *reconnector) error {
	api, err := i.client.api(ctx, h)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(firstFrame, func() { cancel(errSilent) })
	defer late.Stop()
	leave := i.client.stay(h, cancel)
	defer leave()

	stream, err := api.WatchIngress(ctx, i.watchRequest())
	for err == nil {
		var list *donav1.IngressRules
		list, err = stream.Recv()
		late.Stop()
		if err != nil {
			break
		}
		if cachedOnly(stream) {
			apply := func() { i.takeStale(list, h) }
			if !start.postpone(h, apply) {
				apply()
			}
			return errNoStore
		}
		start.end()
		reconnect.applied()
		i.client.note(h, nil)
		i.take(list, h)
	}
	return cmp.Or(context.Cause(ctx), err)
}

func (i *Ingress) setProblem(h *host, err error) {
	if err != nil {
		err = fmt.Errorf("host %s: %w", h.address, err)
		if last := i.Problem(); last == nil || last.Error() != err.Error() {
			i.client.opts.Log.Warn("could not load all ingress rules", "host", h.address, "error", err)
		}
	}
	i.problem.Store(&err)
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
	if i.routes.Swap(next) == nil {
		close(i.ready)
	}
	return err
}

// cacheScope separates ingresses that share a cache but see different rules.
func (i *Ingress) cacheScope() string {
	return fmt.Sprintf("%q %q %q", i.client.opts.CallerService, i.client.opts.CallerRegion, i.config.Services)
}

func (i *Ingress) startFromDisk(applyStale func()) {
	applyStale()
	dir := i.client.cache.dir()
	if dir == nil || i.routes.Load() != nil {
		return
	}
	rules, err := dir.LoadIngress(i.cacheScope())
	if err == nil {
		err = i.use(rules)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		i.client.opts.Log.Warn("ignoring invalid cached ingress rules", "error", err)
	}
}

func (i *Ingress) saveCached(rules []*donav1.Ingress) {
	dir := i.client.cache.dir()
	if dir == nil {
		return
	}
	if err := dir.SaveIngress(i.cacheScope(), rules); err != nil {
		i.client.opts.Log.Warn("could not cache the ingress rules", "error", err)
	}
}
