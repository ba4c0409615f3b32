package register

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/delay"
)

const (
	startupInterval = 100 * time.Millisecond
	recoveryPasses  = 2
	maxHealthBody   = 64 << 10
)

// Health configures the application's health check.
type Health struct {
	URL      string // empty = TCP connect to the endpoint's address
	Interval time.Duration
	Timeout  time.Duration
	Failures int // consecutive failures that make the application unhealthy
}

// healthClient ignores proxy variables and opens a connection per check, so that it
// detects an application that has stopped accepting connections.
var healthClient = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func (h Health) check(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	if h.URL == "" {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			_ = conn.Close()
		}
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, h.URL, nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "dona-register")
	resp, err := healthClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxHealthBody))
	if resp.StatusCode < 200 || resp.StatusCode > 399 {
		return fmt.Errorf("%s returned status %d", req.URL.Redacted(), resp.StatusCode)
	}
	return err
}

// watch sends each change of health, starting with true, until ctx is done.
func (h Health) watch(ctx context.Context, address string, changes chan<- bool, log *slog.Logger) {
	if !h.awaitStartup(ctx, address, log) {
		return
	}
	for healthy := true; ; healthy = !healthy {
		select {
		case changes <- healthy:
		case <-ctx.Done():
			return
		}
		threshold := recoveryPasses
		if healthy {
			threshold = h.Failures
		}
		var err error
		for streak := 0; streak < threshold && delay.Sleep(ctx, h.Interval) == nil; {
			streak++
			if err = h.check(ctx, address); (err == nil) == healthy {
				streak = 0
			}
		}
		switch {
		case ctx.Err() != nil:
			return
		case healthy:
			log.Warn("application is unhealthy; withdrawing the endpoint", "error", err)
		default:
			log.Info("application recovered; restoring the endpoint")
		}
	}
}

// awaitStartup also connects to the address itself: a health URL can pass while the
// advertised address is wrong.
func (h Health) awaitStartup(ctx context.Context, address string, log *slog.Logger) bool {
	pause, nextLog := min(startupInterval, h.Interval), time.Now().Add(3*time.Second)
	for {
		err := h.check(ctx, address)
		if err == nil && h.URL != "" {
			err = Health{Timeout: h.Timeout}.check(ctx, address)
		}
		if err == nil {
			return true
		}
		if time.Now().After(nextLog) {
			log.Warn("waiting for the application to become healthy", "error", err)
			pause, nextLog = h.Interval, time.Now().Add(30*time.Second)
		}
		if delay.Sleep(ctx, pause) != nil {
			return false
		}
	}
}
