//go:build linux

package verdict

import (
	"math/rand/v2"
	"net/http"
	"net/http/cookiejar"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Each version rejects the other's sessions, so a new draw logs users out on stable too.
func TestDjangoWithAnotherSecretKey(t *testing.T) {
	systest.Long(t)
	if exec.Command(python, "-c", "import django").Run() != nil {
		t.Skip("missing tool: python3-django")
	}
	s := shop.startSites(t, "secret-key")[0]
	var running sync.WaitGroup
	t.Cleanup(func() {
		running.Wait()
		s.visitors.transport.CloseIdleConnections()
	})
	const users, maxPages = 12, 400
	for user := range uint64(users) {
		random := rand.New(rand.NewPCG(2, user))
		jar, err := cookiejar.New(nil)
		systest.Must(t, err)
		client := &http.Client{Transport: &s.visitors.transport, Timeout: systest.Patience, Jar: jar}
		proxy := s.visitors.proxies[user%2]
		if status := s.visitors.get(t.Context(), client, proxy, "/sign-in"); status != http.StatusOK {
			t.Fatalf("signing in returned %d", status)
		}
		running.Go(func() {
			for page := 0; page < maxPages && pause(t.Context(), random, 3*time.Second); page++ {
				method, path := http.MethodGet, "/account"
				if random.IntN(3) == 0 {
					method, path = http.MethodPost, "/save" // redirects on both versions
				}
				s.visitors.navigate(t.Context(), client, proxy, method, path)
			}
		})
	}
	s.release()
	s.expectRollback(`redirected for`)
	s.expect(s.rollout("report"), "Difference: redirect")
}
