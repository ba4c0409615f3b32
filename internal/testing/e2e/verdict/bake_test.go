//go:build linux

package verdict

import (
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const shortBake = `
service: broken-forms
rollout: {auto: true, steps: [50, 100], step: 1s, bake: 24h, rehearse: true, rehearse_paths: [/]}
`

var acceptCommand = regexp.MustCompile(`to accept it, run: (dona rollout accept [^'\n]*'[^'\n]*')`)

// Two forms fail on the promoted version. One user submits the first, and all four submit the second.
func TestBakeWarnsForOneUserAndRollsBackForSeveral(t *testing.T) {
	systest.Long(t)
	if exec.Command(python, "-c", "import django").Run() != nil {
		t.Skip("missing tool: python3-django")
	}
	s := shop.startSites(t, "broken-forms")[0]
	s.MustDona("apply -f", s.Write("bake.yaml", shortBake))
	users := s.signIn(4)
	for range 3 {
		if s.submit("/subscribe", users)+s.submit("/save", users) > 0 {
			t.Fatal("a form fails on v1")
		}
	}
	s.release()
	s.expectResult(0, "PROMOTED.*v1 is the standby")

	warns := func() bool { return strings.Contains(s.rollout("status"), "keeps failing on v2") }
	systest.Until(t, "v2 to serve", func() bool { return s.submit("/subscribe", users[:1]) == 1 })
	systest.Until(t, "a warning", func() bool {
		if s.submit("/subscribe", users[:1]) == 0 {
			t.Fatal("one user's failures have moved traffic to v1")
		}
		return warns()
	})
	status := s.rollout("status")
	s.expect(status, "PROMOTED", "users affected: 1;", "dona rollout rollback broken-forms --to v1")
	printed := acceptCommand.FindStringSubmatch(status)
	if printed == nil {
		t.Fatal("the status has no accept command")
	}
	env := append([]string{"PATH=" + s.Program("") + ":" + os.Getenv("PATH")}, s.deployer...)
	if output, code := s.Exec(env, "bash", "-c", printed[1]); code != 0 {
		t.Fatalf("%s exited with %d:\n%s", printed[1], code, output)
	}
	systest.Until(t, "the warning to end", func() bool { return !warns() })

	systest.Until(t, "the rollback", func() bool {
		s.submit("/save", users)
		return s.detail().GetStatus().GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK
	})
	s.expect(s.detail().GetStatus().GetReason(), `after the promotion, POST /save failed \(500\)`)
	systest.Until(t, "v1 to serve", func() bool { return s.submit("/subscribe", users) == 0 })
}

// signIn returns the browsers of new users.
func (s *site) signIn(count int) (users []*http.Client) {
	s.t.Cleanup(s.visitors.transport.CloseIdleConnections)
	for range count {
		jar, err := cookiejar.New(nil)
		systest.Must(s.t, err)
		user := &http.Client{Transport: &s.visitors.transport, Timeout: systest.Patience, Jar: jar}
		if status := s.visitors.get(s.t.Context(), user, s.visitors.proxies[0], "/sign-in"); status != http.StatusOK {
			s.t.Fatalf("signing in returned %d", status)
		}
		users = append(users, user)
	}
	return users
}

// submit lets each user post a form. It then pauses, because the host records only two outcomes for
// a client in a second.
func (s *site) submit(path string, users []*http.Client) (failed int) {
	for _, user := range users {
		if s.visitors.navigate(s.t.Context(), user, s.visitors.proxies[0], http.MethodPost, path) != http.StatusOK {
			failed++
		}
	}
	time.Sleep(500 * time.Millisecond)
	return failed
}
