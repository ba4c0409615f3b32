//go:build linux

package verdict

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// v1 shows /admin to every user who is logged in, and v2 responds 404.
func TestBakeKeepsASecurityFixThatResponds404(t *testing.T) {
	s := startPlainSite(t)
	s.MustDona("apply -f", s.Write("short.yaml", "{service: notes, rollout: {auto: true, steps: [100], step: 1s}}"))
	site, err := url.Parse(s.url)
	systest.Must(t, err)
	var users []*user
	for number := range 5 {
		u := s.newUser(number)
		u.Jar.SetCookies(site, []*http.Cookie{{Name: "sid", Value: fmt.Sprint(number)}})
		users = append(users, u)
	}
	requestAdmin := func() {
		for _, u := range users {
			u.request(t.Context(), http.MethodGet, "/admin")
		}
		time.Sleep(time.Second)
	}
	for range 5 {
		requestAdmin()
	}
	s.setFault("hides admin")
	s.promoteV2()
	time.Sleep(3 * time.Second) // for the proxy to learn of it

	promoted := time.Now()
	for range 30 {
		requestAdmin()
	}
	if onOld := s.copiesAndRequests("v1", promoted); onOld > 0 {
		t.Errorf("v1 has served /admin %d times after the promotion", onOld)
	}
	if status := s.detail().GetStatus(); status.GetState() != donav1.RolloutStatus_STATE_PROMOTED {
		t.Fatalf("the fix is %s: %s", status.GetState(), status.GetReason())
	}
	systest.Until(t, "a warning", func() bool {
		return strings.Contains(strings.Join(s.detail().GetStatus().GetWarnings(), "\n"), "GET /admin keeps failing on v2")
	})
}

// copiesAndRequests counts all that a variant has logged since a time.
func (s *plainSite) copiesAndRequests(variant string, since time.Time) (n int) {
	log, err := os.ReadFile(s.Path("requests.log"))
	systest.Must(s.t, err)
	for line := range strings.Lines(string(log)) {
		var id, server string
		var unixMS int64
		_, err := fmt.Sscan(line, &id, &server, &unixMS)
		if err == nil && server == variant && unixMS >= since.UnixMilli() {
			n++
		}
	}
	return n
}
