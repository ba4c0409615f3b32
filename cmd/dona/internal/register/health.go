package register

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/polling"
)

const (
	startupInterval  = 100 * time.Millisecond
	slowStartup      = 3 * time.Second  // from then on, the host is told why the check fails
	firstPageTimeout = 15 * time.Second // a home page can be slower than a health path
	recoveryPasses   = 2
	maxHealthBody    = 64 << 10
)

// Health configures the application's health check.
type Health struct {
	URL      string // empty = TCP connect to the endpoint's address
	Host     string // Host header and TLS server name; empty = that of URL
	Interval time.Duration
	Timeout  time.Duration
	Failures int // consecutive failures that make the application unhealthy

	onHTTPSRedirect func() // may be nil
	anyResponse     bool   // every status is healthy
}

// healthChange is a new state of the application.
type healthChange struct {
	starting bool  // it has not been healthy yet
	cause    error // nil = healthy
}

// check returns an error that is fit for the host's status: it omits the URL's credentials
// and query, and stays the same while the cause does.
func (h Health) check(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	err := h.probe(ctx, address)
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		err = fmt.Errorf("no response within %s", h.Timeout)
	}
	if err != nil {
		return fmt.Errorf("health check failed: %w", err)
	}
	return nil
}

func (h Health) probe(ctx context.Context, address string) error {
	if h.URL == "" {
		conn, err := (&net.Dialer{KeepAlive: -1}).DialContext(ctx, "tcp", address)
		if err == nil {
			_ = conn.Close()
		}
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, h.URL, nil)
	if err != nil {
		return err
	}
	req.Host = h.Host
	req.Header.Set("User-Agent", "dona-register")
	// The client ignores proxy variables and opens a connection per check, so that it detects
	// an application that has stopped accepting connections.
	client := &http.Client{
		Transport:     &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{ServerName: (&url.URL{Host: h.Host}).Hostname()}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if h.anyResponse {
		return nil
	}
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxHealthBody))
	if resp.StatusCode < 200 || resp.StatusCode > 399 {
		return fmt.Errorf("GET %s returned status %d", req.URL.EscapedPath(), resp.StatusCode)
	}
	if h.onHTTPSRedirect != nil && redirectsToHTTPS(resp) {
		h.onHTTPSRedirect()
	}
	return err
}

// redirectsToHTTPS reports whether a response only asks to repeat its request over TLS.
func redirectsToHTTPS(resp *http.Response) bool {
	target, err := resp.Location()
	if err != nil || resp.StatusCode/100 != 3 {
		return false
	}
	return target.Scheme == "https" && target.Path == resp.Request.URL.Path
}

// watchHealth reports each change of health until ctx is done.
func (s *supervisor) watchHealth(ctx context.Context, changes chan<- healthChange) {
	report := func(c healthChange) {
		select {
		case changes <- c:
		case <-ctx.Done():
		}
	}
	if s.Endpoint.Worker {
		watchWorker(ctx, report)
		return
	}
	if !s.awaitStartup(ctx, report) {
		return
	}
	var err error
	for healthy := true; ; healthy = !healthy {
		report(healthChange{cause: err})
		threshold := recoveryPasses
		if healthy {
			threshold = s.Health.Failures
		}
		for streak := 0; streak < threshold && backoff.Sleep(ctx, polling.Until(s.Health.Interval)) == nil; {
			streak++
			if err = s.Health.check(ctx, s.appAddress()); (err == nil) == healthy {
				streak = 0
			}
		}
		switch {
		case ctx.Err() != nil:
			return
		case healthy:
			s.Log.Warn("application is unhealthy; withdrawing the endpoint", "error", err)
		default:
			s.Log.Info("application recovered; restoring the endpoint")
		}
	}
}

// checkListening is check that also connects to the address itself: a health URL can pass while
// nothing listens there.
func (h Health) checkListening(ctx context.Context, address string) error {
	err := h.check(ctx, address)
	if err == nil && h.URL != "" {
		err = Health{Timeout: h.Timeout}.check(ctx, address)
	}
	return err
}

func (s *supervisor) awaitStartup(ctx context.Context, report func(healthChange)) bool {
	h, address := s.Health, s.appAddress()
	if s.AwaitHTTP && h.URL == "" {
		h.URL = "http://" + address + "/"
		h.Timeout = max(h.Timeout, firstPageTimeout)
		h.anyResponse = true
	}
	// Sending X-Forwarded-Proto instead would fail applications that pass only through the redirect.
	h.onHTTPSRedirect = sync.OnceFunc(func() {
		s.Log.Warn("the health check gets only a redirect to HTTPS, which counts as healthy; exempt its path from that redirect")
	})
	pause, slow, logged := min(startupInterval, h.Interval), time.Now().Add(slowStartup), time.Time{}
	for {
		err := h.checkListening(ctx, address)
		if err == nil {
			err = s.checkListener()
		}
		if err == nil {
			return true
		}
		if ctx.Err() == nil && time.Now().After(slow) {
			pause = h.Interval
			report(healthChange{starting: true, cause: err})
			if time.Since(logged) > 30*time.Second {
				s.Log.Warn("waiting for the application to become healthy", "address", address, "error", err)
				logged = time.Now()
			}
		}
		if backoff.Sleep(ctx, pause) != nil {
			return false
		}
	}
}

// checkListener returns an error if a process other than the command listens on OwnPort.
func (s *supervisor) checkListener() error {
	if s.OwnPort != 0 && foreignListener(s.OwnPort, s.Command.Process.Pid) {
		return fmt.Errorf("another process listens on port %d; if it forwards to the command's container, set --check-listener=false", s.OwnPort)
	}
	return nil
}
