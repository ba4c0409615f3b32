//go:build linux

package apps

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	nightUsers = 3
	// A night outlasts the default standby time.
	nightLength = 10*time.Minute + 30*time.Second

	// The users give up after this many actions without a rollback.
	maxBakeActions = 50

	groupForm = "/admin/auth/group/add/"
)

var (
	csrfToken = regexp.MustCompile(`name="csrfmiddlewaretoken" value="(\w+)"`)

	viewMainPage = read("/admin/", "Site administration")

	brokenMainPage = change{after: `mkdir -p templates/admin
		echo '{% load uninstalled %}' >templates/admin/index.html
		echo 'TEMPLATES[0]["DIRS"] = ["templates"]' >>settings.py`}
	readOnlyDatabase = change{after: `echo "DATABASES['default']['NAME'] = 'file:$DATA/site.sqlite3?mode=ro'" >>settings.py`}
)

// submitDjangoForm loads a form and posts it. The resulting page must contain some text.
func submitDjangoForm(v *visitor, path string, form url.Values, text string) error {
	page, err := exchange{path: path}.send(v)
	if err != nil {
		return err
	}
	token := csrfToken.FindStringSubmatch(page)
	if token == nil {
		return fmt.Errorf("%s has no form", path)
	}
	form.Set("csrfmiddlewaretoken", token[1])
	return exchange{path: path, form: form, text: text}.check(v)
}

func logInToAdmin(v *visitor) error {
	return submitDjangoForm(v, "/admin/login/?next=/admin/", url.Values{"username": {v.account()}, "password": {password}}, "Site administration")
}

func saveGroup(v *visitor) error {
	return submitDjangoForm(v, groupForm, url.Values{"name": {rand.Text()}}, "was added successfully")
}

// A nightSite is Django's admin, with a host of its own.
type nightSite struct {
	*site
	mail   *systest.Process
	newest string // variant
}

func startNightSite(t *testing.T) *nightSite {
	cluster := startHost(t, "")
	mailAddress := cluster.Address()
	mailHost, mailPort, err := net.SplitHostPort(mailAddress)
	systest.Must(t, err)
	mail := cluster.Start("mail", nil, install(t, django.old)+"/bin/python", "-m", "smtpd", "-n", "-c", "DebuggingServer", mailAddress)

	app := django
	app.visit = read("/", "login-form")
	app.build += fmt.Sprintf(`
		echo 'import notify' >>urls.py
		echo 'EMAIL_HOST, EMAIL_PORT = "%s", %s' >>settings.py`, mailHost, mailPort)
	users := &usage{arrive: logInToAdmin, users: times(nightUsers, all(viewMainPage, saveGroup))}
	return &nightSite{site: startSite(t, cluster, "", app, change{name: "night", usage: users}), mail: mail}
}

// releaseUnseen releases a version while the site has no visitors.
func (s *nightSite) releaseUnseen(variant string, m change) {
	s.newest = variant
	s.run(s.build(variant, s.app.new, m))
	start := time.Now()
	watch := s.Start("watch-"+variant, nil, s.Program("dona"), "rollout", "watch", s.name, "--host", s.Hosts[0].GRPC,
		"--identity", s.Admin, "--variant", variant, "--max-wait", maxRollout.String())
	for watch.PID() != 0 {
		time.Sleep(time.Second)
	}
	output := watch.Output()
	s.t.Logf("after %.0f s:\n%s", time.Since(start).Seconds(), output)
	if !regexp.MustCompile(`PROMOTED.* is baking: .* v1 is the standby until`).MatchString(output) {
		s.t.Fatalf("%s was not promoted with a fallback", variant)
	}
}

func (s *nightSite) status() string { return string(s.MustDona("status", s.name)) }

// work lets the users act in turn, until a rollback or for a number of actions.
func (s *nightSite) work(action client, limit int) (actions, failed int) {
	for ; actions < limit && !strings.Contains(s.status(), rolledBack); actions++ {
		if err := action(s.visitors[actions%nightUsers]); err != nil {
			s.t.Log(err)
			failed++
		}
		time.Sleep(humanPace)
	}
	s.t.Logf("%d of %d actions failed:\n%s", failed, actions, s.status())
	return actions, failed
}

func (s *nightSite) requireRollback() {
	if !regexp.MustCompile(`quarantined +` + s.newest).MatchString(s.status()) {
		s.t.Fatalf("%s is not quarantined", s.newest)
	}
	systest.Eventually(s.t, func() error { return all(viewMainPage, saveGroup)(s.visitors[0]) })
}

func (s *nightSite) returnToBrokenPage() {
	if _, failed := s.work(viewMainPage, maxBakeActions); failed > 0 {
		s.t.Errorf("the users saw %d failed pages", failed)
	}
	s.requireRollback()
}

func (s *nightSite) returnToBrokenSaves() {
	if _, failed := s.work(saveGroup, maxBakeActions); failed == 0 {
		s.t.Error("no save failed")
	}
	s.requireRollback()
}

// returnToTwoBrokenReleases requires only a warning. The fallback is older than the direct
// predecessor, so it must get no writes.
func (s *nightSite) returnToTwoBrokenReleases() {
	const actions = 15
	if _, failed := s.work(saveGroup, actions); failed != actions {
		s.t.Errorf("%d saves failed, want %d", failed, actions)
	}
	systest.Until(s.t, "a warning", func() bool { return strings.Contains(s.status(), "keeps failing on "+s.newest) })
	if s.versions[0].PID() == 0 {
		s.t.Error("the fallback has exited")
	}
}

// returnToOutage requires that the healthy version stays, and that its fallback exits after the repair.
func (s *nightSite) returnToOutage(repair func() error) {
	const actions = 15
	work := all(viewMainPage, saveGroup)
	if _, failed := s.work(work, actions); failed != actions {
		s.t.Fatalf("%d actions failed during the outage, want %d", failed, actions)
	}
	systest.Must(s.t, repair())
	systest.Eventually(s.t, func() error { return work(s.visitors[0]) })
	asNewUser := func(*visitor) error {
		v := s.newVisitor(s.proxy)
		v.number = 1
		return all(s.app.visit, logInToAdmin, work, work)(v)
	}
	s.work(asNewUser, actions)
	if !strings.Contains(s.status(), promoted) || s.versions[0].PID() != 0 {
		s.t.Error("the healthy version was rolled back, or its fallback still runs")
	}
}

func (s *nightSite) returnToDatabaseOutage() {
	database := s.Path(s.name, "data", "site.sqlite3")
	systest.Must(s.t, os.Chmod(database, 0))
	s.returnToOutage(func() error { return os.Chmod(database, 0o600) })
}

func (s *nightSite) returnToMailOutage() {
	s.mail.Kill()
	s.returnToOutage(s.mail.Start)
}

// TestBake releases versions at night, whose faults only the users behind the login can reveal.
func TestBake(t *testing.T) {
	requireTarget(t)
	requireOnlyLoopback(t)
	restartHost := func(s *nightSite, _ change) {
		s.Hosts[0].Kill()
		s.Hosts[0].Serve()
	}
	releaseAgain := func(s *nightSite, m change) { s.releaseUnseen("v3", m) }
	var running sync.WaitGroup
	defer running.Wait()
	starting := make(chan struct{}, maxStarting)
	for _, c := range []struct {
		name    string
		change  change
		night   func(*nightSite, change)
		morning func(*nightSite)
	}{
		{"page-second-release", brokenMainPage, releaseAgain, (*nightSite).returnToBrokenPage},
		{"save-second-release", readOnlyDatabase, releaseAgain, (*nightSite).returnToTwoBrokenReleases},
		{"database-outage", change{}, nil, (*nightSite).returnToDatabaseOutage},
		{"mail-outage", change{}, nil, (*nightSite).returnToMailOutage},
		{"page", brokenMainPage, nil, (*nightSite).returnToBrokenPage},
		{"save", readOnlyDatabase, nil, (*nightSite).returnToBrokenSaves},
		{"page-host-restart", brokenMainPage, restartHost, (*nightSite).returnToBrokenPage},
		{"save-host-restart", readOnlyDatabase, restartHost, (*nightSite).returnToBrokenSaves},
	} {
		starting <- struct{}{}
		started := sync.OnceFunc(func() { <-starting })
		running.Go(func() {
			defer started()
			t.Run("django/"+c.name, func(t *testing.T) {
				s := startNightSite(t)
				started()
				s.work(all(viewMainPage, saveGroup), nightUsers)
				s.releaseUnseen("v2", c.change)
				if c.night != nil {
					c.night(s, c.change)
				}
				time.Sleep(nightLength)
				c.morning(s)
			})
		})
	}
}
