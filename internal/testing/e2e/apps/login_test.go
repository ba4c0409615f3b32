//go:build linux

package apps

import (
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const loggedIn = "#user-tools"

var (
	adminPages = []string{"/admin/", "/admin/auth/user/", "/admin/auth/group/"}

	// A browser's request for one of those pages, in gunicorn's access log.
	adminPageView = regexp.MustCompile(`(?m)"GET /admin/(auth/(user|group)/)? .*Chrome/`)
)

// releaseBehindLogin releases Django with an empty database. Its login page still works, so only
// logged-in users can reveal the fault. Together, they view one page a minute, so a proof takes
// longer than in the other cases.
func releaseBehindLogin(s *site) result {
	for i, v := range s.visitors {
		systest.Must(s.t, logIn("/admin/", loggedIn, fmt.Sprint("user", i+1))(v))
		for _, path := range adminPages {
			systest.Must(s.t, open(path, loggedIn)(v))
		}
	}
	r := s.release(change{env: "DATABASE=empty.sqlite3"}, 2*brokenBake, func(n int, _ time.Duration) (time.Duration, error) {
		view := open(adminPages[n%len(adminPages)], loggedIn)
		return quietInterval, view(s.visitors[n%len(s.visitors)])
	})

	// The proxy may replace the canary's response with stable's, so the canary's own log is used.
	log, err := os.ReadFile(s.Path(s.name, "v2", "access.log"))
	systest.Must(s.t, err)
	r.harmed = len(adminPageView.FindAll(log, -1))
	r.excuse = notPublic
	if r.verdict != rolledBack {
		s.t.Errorf("the empty database was not rolled back: %s: %s", r.verdict, r.reason)
	}
	if r.failedVisits > 0 {
		s.t.Errorf("%d of %d page views failed", r.failedVisits, r.visits)
	}
	return r
}
