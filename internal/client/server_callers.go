package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/client/fence"
	"github.com/dodona-project/dodona/internal/client/mtls"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxCallersRetry limits the backoff, because a server without its watch misses revocations.
const maxCallersRetry = 2 * time.Second

// openGate returns the gate of the client's own service, and starts to watch its list of callers.
// With tcp, that list also feeds c.fence.
func (c *Client) openGate(tcp bool) (*mtls.Gate, error) {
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
	if tcp {
		c.fence = fence.New(gate.Service, c.opts.Log, c.beatAll)
	}
	gate.Contact, gate.Heartbeats = c.contact, heartbeats{c}
	c.gate = gate
	watcher := &callersWatcher{client: c, gate: gate, fence: c.fence}
	c.work.Go(func() { watcher.run(c.ctx) })
	return gate, nil
}

// heartbeats implements [mtls.Heartbeats].
type heartbeats struct{ client *Client }

func (h heartbeats) SendSoon() { h.client.beatAll() }

func (h heartbeats) Running() bool {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	return len(h.client.registrations) > 0
}

// callersWatcher keeps a gate's list and its copy on disk up to date.
type callersWatcher struct {
	client  *Client
	gate    *mtls.Gate
	fence   *fence.Fence // nil unless the service is TCP
	disk    cacheWriter
	problem string // the last one that was logged
}

// run loads the cached list first. The gate admits nobody by it until it is settled.
func (w *callersWatcher) run(ctx context.Context) {
	defer w.gate.Settle()
	w.loadCached()
	w.client.work.Go(func() { w.disk.retry(ctx) })
	w.client.startWatch(ctx, w)
}

func (w *callersWatcher) stream(ctx context.Context, a *attempt) error {
	stream, err := donav1.NewSharingClient(a.host.conn).WatchCallers(ctx, &donav1.WatchCallersRequest{Service: w.gate.Service, Tcp: w.fence != nil})
	if err != nil {
		return err
	}
	take := func(list *donav1.CallerList) error {
		a.worked()
		w.problem = ""
		w.use(list)
		return nil
	}
	return receive(ctx, a, stream, take, w.useStale)
}

func (w *callersWatcher) maxDelay() time.Duration { return maxCallersRetry }

func (w *callersWatcher) startFromDisk(applyStale func()) {
	applyStale()
	if w.gate.HasList() {
		w.gate.Settle()
	}
}

func (w *callersWatcher) useStale(list *donav1.CallerList, _ *host) {
	if !w.gate.HasList() { // lists have no version, so the one in use may be newer
		w.use(list)
	}
}

func (w *callersWatcher) use(list *donav1.CallerList) {
	if w.fence != nil { // first, because a gate without a list admits nobody
		list.Tcp = w.fence.Latest(list.Tcp)
		w.fence.Use(list.Tcp)
	}
	w.gate.Use(list)
	w.gate.Settle()
	previousGone := w.save(list)
	if previousGone && w.fence != nil {
		w.fence.Saved()
	}
}

// save reports whether the previous list is gone, so that a restart cannot bring it back.
func (w *callersWatcher) save(list *donav1.CallerList) (previousGone bool) {
	dir := w.client.cache.dir()
	if dir == nil {
		return true
	}
	err := w.disk.write(func() error { return dir.SaveCallers(list) })
	if err != nil {
		w.client.opts.Log.Warn("could not cache the list of callers", "error", err)
	}
	return !errors.Is(err, cache.ErrOutdated)
}

func (w *callersWatcher) loadCached() {
	dir := w.client.cache.dir()
	if dir == nil {
		return
	}
	list, err := dir.LoadCallers(w.gate.Service)
	if err == nil {
		if w.fence != nil {
			w.fence.Use(list.Tcp)
			w.fence.Saved()
		}
		w.gate.Use(list)
	} else if !errors.Is(err, fs.ErrNotExist) {
		w.client.opts.Log.Warn("ignoring an invalid cached list of callers", "error", err)
	}
}

// streamEnded leaves the gate's list in force, whatever the error is.
func (w *callersWatcher) streamEnded(a *attempt, err error) {
	err = fmt.Errorf("host %s: %w", a.host.address, err)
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
