package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/dodona-project/dodona/internal/client/mtls"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxCallersRetry limits the backoff, because a server without its watch misses revocations.
const maxCallersRetry = 2 * time.Second

// openGate returns the gate of the client's own service, and starts to watch its list of callers.
func (c *Client) openGate() (*mtls.Gate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return nil, ErrClosed
	case c.gate != nil:
		return c.gate, nil
	case c.opts.Identity == nil:
		return nil, errors.New("the client has no identity: pass WithIdentity to Dial")
	}
	gate, err := mtls.NewGate(c.opts.Identity, c.opts.Log)
	if err != nil {
		return nil, err
	}
	c.gate = gate
	watcher := &callersWatcher{client: c, gate: gate}
	c.work.Go(func() { watcher.run(c.ctx) })
	return gate, nil
}

// callersWatcher keeps a gate's list and its copy on disk up to date.
type callersWatcher struct {
	client  *Client
	gate    *mtls.Gate
	problem string // the last one that was logged
}

// run loads the cached list first. The gate admits nobody by it until it is settled.
func (w *callersWatcher) run(ctx context.Context) {
	defer w.gate.Settle()
	w.loadCached()
	w.client.startWatch(ctx, w)
}

func (w *callersWatcher) follow(ctx context.Context, h *host, start *startup) {
	c := w.client
	reconnect := c.newReconnector()
	for h != nil {
		start.try(h)
		err := w.watch(ctx, h, start, reconnect)
		if ctx.Err() != nil {
			return
		}
		c.note(h, err)
		w.setProblem(fmt.Errorf("host %s: %w", h.address, err))
		start.Lock()
		start.hostFailed(h, err)
		start.Unlock()
		h = reconnect.wait(ctx, h, err, min(maxCallersRetry, reconnect.retry.Next(c.another(h))))
	}
}

func (w *callersWatcher) probe(ctx context.Context, h *host) (apply func(), err error) {
	if _, err := w.client.api(ctx, h); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := donav1.NewSharingClient(h.conn).WatchCallers(ctx, &donav1.WatchCallersRequest{Service: w.gate.Service})
	if err != nil {
		return nil, err
	}
	list, err := stream.Recv()
	switch {
	case err != nil:
		return nil, err
	case list.Stale || cachedOnly(stream):
		return func() { w.useStale(list) }, errNoStore
	}
	return func() { w.use(list) }, nil
}

func (w *callersWatcher) startFromDisk(applyStale func()) {
	applyStale()
	if w.gate.HasList() {
		w.gate.Settle()
	}
}

func (w *callersWatcher) useStale(list *donav1.CallerList) {
	if !w.gate.HasList() { // lists have no version, so the one in use may be newer
		w.use(list)
	}
}

// watch applies each list that h sends, and returns the error that ends the stream.
func (w *callersWatcher) watch(ctx context.Context, h *host, start *startup, reconnect *reconnector) error {
	c := w.client
	if _, err := c.api(ctx, h); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(firstFrame, func() { cancel(errSilent) })
	defer late.Stop()
	leave := c.stay(h, cancel)
	defer leave()

	stream, err := donav1.NewSharingClient(h.conn).WatchCallers(ctx, &donav1.WatchCallersRequest{Service: w.gate.Service})
	for err == nil {
		var list *donav1.CallerList
		list, err = stream.Recv()
		late.Stop()
		if err != nil {
			break
		}
		if list.Stale || cachedOnly(stream) {
			apply := func() { w.useStale(list) }
			if !start.postpone(h, apply) {
				apply()
			}
			return errNoStore
		}
		start.end()
		reconnect.applied()
		c.note(h, nil)
		w.problem = ""
		w.use(list)
	}
	return cmp.Or(context.Cause(ctx), err)
}

func (w *callersWatcher) use(list *donav1.CallerList) {
	w.gate.Use(list)
	w.gate.Settle()
	dir := w.client.cache.dir()
	if dir == nil {
		return
	}
	if err := dir.SaveCallers(list); err != nil {
		w.client.opts.Log.Warn("could not cache the list of callers", "error", err)
	}
}

func (w *callersWatcher) loadCached() {
	dir := w.client.cache.dir()
	if dir == nil {
		return
	}
	list, err := dir.LoadCallers(w.gate.Service)
	if err == nil {
		w.gate.Use(list)
	} else if !errors.Is(err, fs.ErrNotExist) {
		w.client.opts.Log.Warn("ignoring an invalid cached list of callers", "error", err)
	}
}

func (w *callersWatcher) setProblem(err error) {
	w.gate.SetProblem(err)
	if w.problem == err.Error() || outlivedCertificate(err) {
		return
	}
	w.problem = err.Error()
	if w.gate.HasList() {
		w.client.opts.Log.Warn("could not update the list of callers; keeping the previous list", "service", w.gate.Service, "error", err)
	} else {
		w.client.opts.Log.Warn("no list of callers yet; rejecting all mTLS callers", "service", w.gate.Service, "error", err)
	}
}
