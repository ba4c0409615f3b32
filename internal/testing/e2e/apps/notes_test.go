//go:build linux

package apps

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	teamSize    = 4
	teamPace    = 2 * time.Second // between two requests of one user
	maxAttempts = 3               // before a user gives an action up
	maxDecision = 6 * time.Minute
)

var notes = application{
	name:    "notes",
	old:     django.new,
	new:     django.new,
	prepare: `python notebook.py`,
	serve:   `exec gunicorn --threads 4 --bind 127.0.0.1:$PORT notebook`,
	visit:   read("/", "Welcome"),
}

var (
	createNote  = post("/notes/new", "Order sugar", http.StatusOK, "Saved")
	sendMessage = post("/contact", "Hello", http.StatusOK, "Sent")

	// Each user repeats these actions.
	routine = []client{
		read("/notes", "Your notes"),
		func(v *visitor) error { return read(v.ownNote(), "Note:")(v) },
		func(v *visitor) error { return post(v.ownNote()+"/autosave", "Order yeast", http.StatusOK, "Saved")(v) },
		createNote,
		post("/desk?_action=refresh", "", http.StatusOK, "Done"),
		post("/desk?_action=rename", "Kim", http.StatusOK, "Done"),
	}
)

func (v *visitor) ownNote() string { return fmt.Sprint("/notes/", v.number) }

// post submits a form with one field. The response must have a status, and contain some text.
func post(path, value string, status int, text string) client {
	return exchange{path: path, form: url.Values{"text": {value}}, status: status, text: text}.check
}

func notesLogin(secret string, status int) client {
	return func(v *visitor) error {
		return exchange{path: "/login", form: url.Values{"user": {v.account()}, "password": {secret}}, status: status}.check(v)
	}
}

// An inbox has the bodies of a host's notifications.
type inbox struct {
	mu     sync.Mutex
	bodies []string
}

func (i *inbox) receive(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.bodies = append(i.bodies, string(body))
}

// matching returns the notifications that contain all of the parts.
func (i *inbox) matching(parts ...string) []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(i.bodies), func(body string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(body, part) })
	})
}

func startHostWithWebhook(t *testing.T, pluginSettings string) (*systest.Cluster, *inbox) {
	received := &inbox{}
	system := systest.New(t, systest.Programs(t))
	receivers := fmt.Sprintf(`receivers: [{name: team, url: "http://%s", signing_key: %s}]`, systest.Serve(t, received.receive), strings.Repeat("test", 11))
	settings := fmt.Sprintf("%s\nnotifications: {file: %q}", hostSettings(pluginSettings), system.Write("notifications.yaml", receivers))
	return system.StartClusterOn(nil, settings, "host"), received
}

// A member is a user who follows the routine, and retries an action that fails.
type member struct {
	*visitor
	action, attempts int
	due              time.Time
}

// A teamSite runs testdata/notes for four users. One goroutine sends all of its requests.
type teamSite struct {
	*site
	inbox    *inbox
	members  []*member
	mishaps  []*mishap
	served   map[string]int // the routine's requests, by variant
	failures []error        // of the routine
}

// startTeamSite serves v1, on which the users log in and use every feature.
func startTeamSite(t *testing.T, cluster *systest.Cluster, received *inbox, name string) *teamSite {
	rare := all(sendMessage, post("/export", "Report", http.StatusOK, "Exported"), post("/comments", "Hello", http.StatusOK, "Thank you"))
	users := &usage{
		arrive: all(notes.visit, read("/news", "News"), notesLogin(password, http.StatusOK), post("/xmlrpc", "", http.StatusOK, "Pong")),
		users:  times(teamSize, rare),
	}
	s := &teamSite{site: startSite(t, cluster, "", notes, change{name: name, usage: users}), inbox: received, served: map[string]int{}}
	for i, v := range s.visitors {
		s.members = append(s.members, &member{visitor: v, action: i})
	}
	return s
}

func (s *teamSite) rollout() *donav1.RolloutStatus {
	var reply *donav1.StatusReply
	systest.Eventually(s.t, func() (err error) {
		reply, err = donav1.NewControlPlaneClient(s.Hosts[0].Conn).GetStatus(s.t.Context(), &donav1.GetStatusRequest{Service: s.name})
		return err
	})
	return reply.GetRollout()
}

func (s *teamSite) isPromoted() bool {
	r := s.rollout()
	return r.GetCanaryVariant() == "v2" && r.GetState() == donav1.RolloutStatus_STATE_PROMOTED
}

func (s *teamSite) isRolledBack() bool {
	return s.rollout().GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK
}

func (s *teamSite) hasVerdict() bool { return s.isPromoted() || s.isRolledBack() }

// notifications returns the site's events of a type that contain some text.
func (s *teamSite) notifications(eventType, text string) []string {
	return s.inbox.matching(`"`+s.name+`"`, `"`+eventType+`"`, text)
}

func (s *teamSite) act(m *member) {
	if time.Now().Before(m.due) {
		return
	}
	m.due = time.Now().Add(teamPace)
	err := routine[m.action%len(routine)](m.visitor)
	s.served[m.version]++
	m.attempts++
	if err != nil {
		s.failures = append(s.failures, fmt.Errorf("on %s: %w", m.version, err))
	}
	if err == nil || m.attempts == maxAttempts {
		m.action++
		m.attempts = 0
	}
}

// await polls a condition every second.
func (s *teamSite) await(what string, done func() bool) {
	s.t.Helper()
	start := time.Now()
	for !done() {
		if time.Since(start) > maxDecision {
			s.t.Fatalf("timed out waiting for %s; requests: %v, of which %d failed", what, s.served, len(s.failures))
		}
		time.Sleep(time.Second)
	}
	s.t.Logf("%s after %.0f s; requests: %v, of which %d failed", what, time.Since(start).Seconds(), s.served, len(s.failures))
}

// workUntil sends the requests of the routine and of the mishaps.
func (s *teamSite) workUntil(what string, done func() bool) {
	s.t.Helper()
	s.await(what, func() bool {
		for _, m := range s.mishaps {
			m.advance(s.t)
		}
		for _, m := range s.members {
			s.act(m)
		}
		return done()
	})
}

// workRounds lets every user complete the routine a number of times.
func (s *teamSite) workRounds(rounds int) {
	s.t.Helper()
	goals := map[*member]int{}
	for _, m := range s.members {
		goals[m] = m.action + rounds*len(routine)
	}
	s.workUntil("the end of the routine", func() bool {
		return !slices.ContainsFunc(s.members, func(m *member) bool { return m.action < goals[m] })
	})
}

// awaitServing waits until the proxy sends every user to a variant, and then resets the counts.
func (s *teamSite) awaitServing(variant string) {
	for _, v := range s.visitors {
		systest.Until(s.t, variant+" to serve "+v.account(), func() bool { return notes.visit(v) == nil && v.version == variant })
	}
	clear(s.served)
	s.failures = nil
}

// requireOnly checks that one variant has served the routine, without a failure.
func (s *teamSite) requireOnly(variant string) {
	s.t.Helper()
	if len(s.served) != 1 || s.served[variant] == 0 || len(s.failures) > 0 {
		s.t.Errorf("want only successes on %s, got the requests %v and the failures %v", variant, s.served, s.failures)
	}
}
