package autotls

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	// unreachableRetry can be short, because an attempt that reaches no CA counts toward no limit.
	unreachableRetry = 70 * time.Second
	maxRenewalWindow = 30 * 24 * time.Hour
	// clockCheck is how late a renewal can be after the clock was set or the machine was suspended.
	clockCheck = time.Hour
)

// rejectedRetry returns the wait after the nth failed order in a row. An order can fail two
// validations. Let's Encrypt allows five an hour, and pauses a name that keeps failing more often
// than about once a day.
func rejectedRetry(n int) time.Duration {
	if n == 1 {
		return 5 * time.Minute
	}
	return backoff.Exponential(30*time.Minute, 24*time.Hour, n-2)
}

// A domain keeps the certificate of one name valid.
type domain struct {
	manager *Manager
	name    string
	tried   chan struct{} // closed after the first order
	retry   chan struct{}
	stop    context.CancelFunc

	certificate atomic.Pointer[tls.Certificate]
	failure     atomic.Pointer[failure] // nil unless the last order failed
}

// A failure describes the failed orders since the last certificate.
type failure struct {
	err       error // of the last one
	since     time.Time
	rejected  int
	retryAt   time.Time
	notBefore time.Time // the CA's Retry-After
}

func newDomain(m *Manager, name string) *domain {
	d := &domain{manager: m, name: name, tried: make(chan struct{}), retry: make(chan struct{}, 1)}
	d.load()
	return d
}

// load uses the stored certificate if it lasts longer. Another proxy may have renewed it.
func (d *domain) load() (changed bool) {
	stored, current := d.manager.store.certificate(d.name), d.certificate.Load()
	changed = stored != nil && (current == nil || stored.Leaf.NotAfter.After(current.Leaf.NotAfter))
	if changed {
		d.certificate.Store(stored)
	}
	return changed
}

func (d *domain) start(ctx context.Context) {
	ctx, d.stop = context.WithCancel(ctx)
	go d.maintain(ctx)
}

func (d *domain) retryNow() {
	if d.failure.Load() == nil {
		return
	}
	select {
	case d.retry <- struct{}{}:
	default:
	}
}

func (d *domain) maintain(ctx context.Context) {
	markTried := sync.OnceFunc(func() { close(d.tried) })
	defer markTried()
	var earliest time.Time // of the next renewal, in case a wrong clock makes every certificate due
	for {
		cert, failed := d.certificate.Load(), d.failure.Load()
		switch {
		case failed != nil:
			d.manager.log.Error("cannot obtain a certificate", "domain", d.name, "error", failed.err, "retry_in", time.Until(failed.retryAt).Round(time.Second))
			d.sleepUntil(ctx, failed.retryAt)
		case cert != nil:
			d.manager.log.Info("certificate ready", "domain", d.name, "expires", cert.Leaf.NotAfter)
			due := cert.Leaf.NotAfter.Add(backoff.Jitter(0, slack(cert)) - renewalWindow(cert))
			d.sleepUntil(ctx, later(due, earliest))
		}
		switch {
		case ctx.Err() != nil:
			return
		case d.load():
			d.failure.Store(nil)
		case failed == nil || !time.Now().Before(failed.notBefore):
			d.renew(ctx)
			markTried()
		}
		if cert := d.certificate.Load(); cert != nil {
			earliest = time.Now().Add(slack(cert))
		}
		if ctx.Err() != nil {
			return
		}
	}
}

func (d *domain) renew(ctx context.Context) {
	cert, retryAfter, err := d.manager.order(ctx, d.name)
	if err == nil {
		d.certificate.Store(cert)
		d.failure.Store(nil)
		return
	}
	now := time.Now()
	next := failure{since: now}
	if previous := d.failure.Load(); previous != nil {
		next = *previous
	}
	wait := unreachableRetry
	if !errors.As(err, new(*url.Error)) {
		next.rejected++
		wait = rejectedRetry(next.rejected)
	}
	next.err, next.retryAt, next.notBefore = err, now.Add(max(wait, retryAfter)), now.Add(retryAfter)
	d.failure.Store(&next)
}

// sleepUntil returns early if ctx ends, or after retryNow while orders fail.
func (d *domain) sleepUntil(ctx context.Context, end time.Time) {
	for ctx.Err() == nil && time.Now().Before(end) {
		select {
		case <-ctx.Done():
		case <-time.After(min(time.Until(end), clockCheck)):
		case <-d.retry:
			if d.failure.Load() != nil {
				return
			}
		}
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// renewalWindow is how long before its expiry a certificate is renewed.
func renewalWindow(cert *tls.Certificate) time.Duration {
	return min(cert.Leaf.NotAfter.Sub(cert.Leaf.NotBefore)/3, maxRenewalWindow)
}

// slack is a delay that does not matter for the renewal of a certificate.
func slack(cert *tls.Certificate) time.Duration { return min(renewalWindow(cert)/10, time.Hour) }

// status does not report a short outage of the CA as a problem while the certificate is valid.
func (d *domain) status() Status {
	s := Status{Domain: d.name}
	cert, failed := d.certificate.Load(), d.failure.Load()
	if cert != nil {
		s.Expires = cert.Leaf.NotAfter
	}
	unsaved := d.manager.store.writeError(d.name)
	switch {
	case failed != nil && cert == nil:
		s.Problem = failed.err
	case failed != nil && time.Since(failed.since) >= slack(cert):
		s.Problem = fmt.Errorf("the proxy cannot renew it: %w", failed.err)
	case unsaved != nil:
		s.Problem = fmt.Errorf("the proxy cannot save it, so a restart would lose it: %w", unsaved)
	}
	return s
}
