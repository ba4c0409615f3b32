//go:build linux

package verdict

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A team is the users of a site that runs testdata/notes.py. Each has its own address.
type team struct {
	*site
	proxy string
	// keepsTabs means that the users never load a page again, as in a single-page application.
	keepsTabs atomic.Bool

	saved, failedSaves atomic.Int64
	running            sync.WaitGroup
}

// work has users load the board and save, until the test ends.
func (m *team) work(users int) {
	ctx := m.t.Context()
	m.t.Cleanup(m.running.Wait)
	for user := range users {
		m.running.Go(func() {
			browser := m.newBrowser(user)
			time.Sleep(time.Duration(user) * 300 * time.Millisecond)
			browser.attempt(ctx, http.MethodPost, "/login")
			for backoff.Sleep(ctx, 2*time.Second) == nil {
				if browser.attempt(ctx, http.MethodGet, "/board") == http.StatusForbidden {
					browser.attempt(ctx, http.MethodPost, "/login")
				}
				if browser.attempt(ctx, http.MethodPost, "/save") == http.StatusOK {
					m.saved.Add(1)
				} else {
					m.failedSaves.Add(1)
				}
			}
		})
	}
}

// visitOnce sends visitors who never return. One in eight also requests the icon.
func (m *team) visitOnce() {
	ctx := m.t.Context()
	m.t.Cleanup(m.running.Wait)
	m.running.Go(func() {
		for visitor := 1000; backoff.Sleep(ctx, 400*time.Millisecond) == nil; visitor++ {
			browser := m.newBrowser(visitor)
			browser.send(ctx, http.MethodGet, "/", "")
			if visitor%8 == 0 {
				browser.send(ctx, http.MethodGet, "/touch.ico", "")
			}
		}
	})
}

type browser struct {
	*team
	http.Client
	user int
}

func (m *team) newBrowser(user int) *browser {
	jar, _ := cookiejar.New(nil) // cannot fail without options
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &browser{m, http.Client{Transport: &m.visitors.transport, Timeout: systest.Patience, Jar: jar, CheckRedirect: noRedirects}, user}
}

// attempt retries an error twice, and returns the last status.
func (b *browser) attempt(ctx context.Context, method, path string) (status int) {
	message := rand.Text()
	for range 3 {
		status = b.send(ctx, method, path, message)
		if status < http.StatusBadRequest || backoff.Sleep(ctx, time.Second) != nil {
			break
		}
	}
	return status
}

// send returns 0 if there is no response.
func (b *browser) send(ctx context.Context, method, path, message string) int {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+b.proxy+path, nil)
	if err != nil {
		return 0
	}
	mode := "navigate"
	if b.keepsTabs.Load() || path == "/save" || path == "/touch.ico" {
		mode = "cors"
	}
	request.Host = b.visitors.host
	request.Header = http.Header{
		"Sec-Fetch-Mode": {mode}, "X-Message": {message}, "X-User": {fmt.Sprint(b.user)},
		"X-Forwarded-For": {fmt.Sprintf("2001:db8:%x::1", b.user)},
	}
	response, err := b.Do(request)
	if err != nil {
		return 0
	}
	defer func() { _ = response.Body.Close() }()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return 0
	}
	return response.StatusCode
}
