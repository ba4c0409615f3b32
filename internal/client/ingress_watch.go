package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// IngressWatch keeps the ingress rules up to date, from a host or from the disk cache.
type IngressWatch struct {
	client   *Client
	services []string
	refresh  time.Duration
	apply    func([]*donav1.Ingress) error

	disk    cacheWriter
	problem atomic.Pointer[error]
	loaded  atomic.Bool
	ready   chan struct{} // closed with the first rules
}

// NewIngressWatch returns a watch that passes each list of rules to apply, which returns the invalid
// ones as an error. services is the filter that apply uses, and separates the disk caches. refresh is
// the longest wait before reconnecting.
func (c *Client) NewIngressWatch(services []string, refresh time.Duration, apply func([]*donav1.Ingress) error) *IngressWatch {
	return &IngressWatch{client: c, services: services, refresh: refresh, apply: apply, ready: make(chan struct{})}
}

// Run watches until ctx ends. Start it with [Client.Go].
func (w *IngressWatch) Run(ctx context.Context) {
	w.client.work.Go(func() { w.disk.retry(ctx) })
	w.client.startWatch(ctx, w)
}

// Ready waits for the first rules.
func (w *IngressWatch) Ready(ctx context.Context) error {
	if w.loaded.Load() && w.client.ctx.Err() == nil {
		return nil
	}
	select {
	case <-w.ready:
		return nil
	case <-ctx.Done():
		err := fmt.Errorf("wait for the ingress rules: %w", context.Cause(ctx))
		if problem := w.Problem(); problem != nil {
			err = fmt.Errorf("%w: %w", err, problem)
		}
		return err
	case <-w.client.ctx.Done():
		return ErrClosed
	}
}

// Problem returns why the rules could not be refreshed or some are invalid, or nil.
func (w *IngressWatch) Problem() error {
	if err := w.problem.Load(); err != nil {
		return *err
	}
	return nil
}

func (w *IngressWatch) use(rules []*donav1.Ingress) error {
	err := w.apply(rules)
	if !w.loaded.Swap(true) {
		close(w.ready)
	}
	return err
}

func (w *IngressWatch) stream(ctx context.Context, a *attempt) error {
	req := &donav1.WatchIngressRequest{CallerService: w.client.opts.CallerService, CallerRegion: w.client.opts.CallerRegion}
	stream, err := donav1.NewControlPlaneClient(a.host.conn).WatchIngress(ctx, req)
	if err != nil {
		return err
	}
	take := func(list *donav1.IngressRules) error {
		a.worked() // first, so that the watches of the rules' services begin with this host
		w.take(list, a.host)
		return nil
	}
	return receive(ctx, a, stream, take, w.takeStale)
}

// streamEnded keeps the rules after a denial too. They grant nothing: each service's own watch drops its routes.
func (w *IngressWatch) streamEnded(a *attempt, err error) { w.setProblem(a.host, err) }

func (w *IngressWatch) maxDelay() time.Duration { return w.refresh }

func (w *IngressWatch) take(list *donav1.IngressRules, h *host) {
	w.setProblem(h, w.use(list.GetRules()))
	w.saveCached(list.GetRules())
}

func (w *IngressWatch) takeStale(list *donav1.IngressRules, h *host) {
	if !w.loaded.Load() { // rules have no version, so the ones in use may be newer
		w.take(list, h)
	}
}

func (w *IngressWatch) setProblem(h *host, err error) {
	if err != nil {
		err = fmt.Errorf("host %s: %w", h.address, err)
		last := w.Problem()
		isNew := last == nil || last.Error() != err.Error()
		if isNew && !outlivedCertificate(err) {
			w.client.opts.Log.Warn("could not load all ingress rules", "host", h.address, "error", err)
		}
	}
	w.problem.Store(&err)
}

// cacheScope separates ingresses that share a cache but see different rules.
func (w *IngressWatch) cacheScope() string {
	return fmt.Sprintf("%q %q %q", w.client.opts.CallerService, w.client.opts.CallerRegion, w.services)
}

func (w *IngressWatch) startFromDisk(applyStale func()) {
	applyStale()
	dir := w.client.cache.dir()
	if dir == nil || w.loaded.Load() {
		return
	}
	rules, err := dir.LoadIngress(w.cacheScope())
	if err == nil {
		err = w.use(rules)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		w.client.opts.Log.Warn("ignoring invalid cached ingress rules", "error", err)
	}
}

func (w *IngressWatch) saveCached(rules []*donav1.Ingress) {
	dir := w.client.cache.dir()
	if dir == nil {
		return
	}
	if err := w.disk.write(func() error { return dir.SaveIngress(w.cacheScope(), rules) }); err != nil {
		w.client.opts.Log.Warn("could not cache the ingress rules", "error", err)
	}
}
