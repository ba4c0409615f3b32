//go:build linux

package verdict

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/cookiejar"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	maxVisits    = 4000
	meanArrival  = 250 * time.Millisecond // with about four requests per visit
	meanThinking = 700 * time.Millisecond

	// These limits reduce the traffic on a busy machine, where it would overload both versions.
	maxConcurrentVisits = 24
	maxConnsPerProxy    = 2
)

// visitors browse one site through all proxies.
type visitors struct {
	host         string
	proxies      []string
	transport    http.Transport
	serverErrors atomic.Int64
}

// start sends traffic until stop is called or the test ends.
func (v *visitors) start(t *testing.T) (stop func()) {
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentVisits)
	t.Cleanup(func() {
		running.Wait()
		v.transport.CloseIdleConnections()
	})
	running.Go(func() {
		for n := range uint64(maxVisits) {
			random := rand.New(rand.NewPCG(1, n))
			if !pause(ctx, random, meanArrival) {
				return
			}
			slots <- struct{}{}
			running.Go(func() {
				v.visit(ctx, random)
				<-slots
			})
		}
	})
	return stop
}

func pause(ctx context.Context, random *rand.Rand, mean time.Duration) bool {
	return backoff.Sleep(ctx, time.Duration(random.ExpFloat64()*float64(mean))) == nil
}

// visit is usually a short browser session, and sometimes a long one or a scanner.
func (v *visitors) visit(ctx context.Context, random *rand.Rand) {
	client := &http.Client{Transport: &v.transport, Timeout: systest.Patience}
	client.Jar, _ = cookiejar.New(nil) // cannot fail without options
	pages, next := 1+random.IntN(4), shopPage
	switch random.IntN(60) {
	case 0:
		pages = 60
	case 1:
		client.Jar, pages = nil, 8
		next = func(random *rand.Rand) string { return fmt.Sprintf("/wp-%x.php", random.Uint32()) }
	}
	for ; pages > 0 && pause(ctx, random, meanThinking); pages-- {
		if v.get(ctx, client, v.proxies[random.IntN(len(v.proxies))], next(random)) == http.StatusInternalServerError {
			v.serverErrors.Add(1)
		}
	}
}

func shopPage(random *rand.Rand) string {
	switch n := random.IntN(100); {
	case n < 35:
		return "/"
	case n < 75:
		return fmt.Sprint("/products/", 1+random.IntN(205)) // the last five do not exist
	case n < 90:
		return "/cart"
	}
	return "/checkout"
}

// get loads a page and returns its status, or 0 if that fails, as it does in a redirect loop.
func (v *visitors) get(ctx context.Context, client *http.Client, proxy, path string) int {
	return v.navigate(ctx, client, proxy, http.MethodGet, path)
}

func (v *visitors) navigate(ctx context.Context, client *http.Client, proxy, method, path string) int {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+proxy+path, nil)
	if err != nil {
		return 0
	}
	request.Host = v.host
	request.Header.Set("Sec-Fetch-Mode", "navigate")
	response, err := client.Do(request)
	if err != nil {
		return 0
	}
	defer func() { _ = response.Body.Close() }()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return 0
	}
	return response.StatusCode
}
