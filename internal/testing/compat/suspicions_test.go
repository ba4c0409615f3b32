//go:build compat

package compat

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Both variants print oldError, and only v2 prints newError.
const (
	oldError = `Traceback (most recent call last):
  File "/srv/notes/views.py", line 30, in search
    int(page)
ValueError: invalid literal
`
	newError = `Traceback (most recent call last):
  File "/srv/notes/views.py", line 12, in save
    form["title"]
KeyError: 'title'
`
)

// failedUsers is the least number of users whose failures start a test.
const failedUsers = 3

// storeSuspicions leaves a rollout of the service notes with a warning about a route, a running
// test of that route, and uncaught errors. Unlike after a promotion, only the test expires during
// the steps. The returned function checks them through the released proxy.
func (d *deployment) storeSuspicions() (check func()) {
	d.startNotesRollout(released)
	site := d.failSaves(released)
	test := d.awaitTest()
	before := d.suspicions()

	return func() {
		d.awaitEndpoints("notes", 2)
		d.expectRecords(d.suspicions(), before)
		d.continueSuspicions(site, test)
	}
}

// startNotesRollout returns once the canary of notes has printed a new uncaught error.
func (d *deployment) startNotesRollout(v version) {
	d.retry("apply -f", d.Write("notes.yaml", "{service: notes, rollout: {gate: compare, inspect: true}}"))
	d.enroll("--service notes", "notes")
	d.serveNotes(v, "v1")
	d.awaitEndpoints("notes", 1) // the first variant to register becomes stable
	d.serveNotes(v, "v2")
	d.awaitEndpoints("notes", 2)
	d.retry("rollout start notes --stable v1 --canary v2 --gate compare --steps 50,100 --step 1h")

	// An instance repeats its errors to a new host. These stop, so that only the store has them.
	instances := []*systest.Process{d.printErrors(v, "v1", oldError), d.printErrors(v, "v2", oldError+newError)}
	d.awaitEndpoints("notes", 4)
	d.awaitNewError(1)
	for _, instance := range instances {
		instance.Stop(patience)
	}
}

// failSaves returns once the canary of notes has a warning about a route.
func (d *deployment) failSaves(v version) *notesSite {
	site := d.startNotesProxy(v, "2001:db8")
	for range failedUsers - 1 { // a test starts only if retries fail too
		user := site.newUser("v2")
		for range 3 {
			user.save()
			time.Sleep(time.Second) // the host keeps only a few outcomes of each second
		}
	}
	site.newUser("v2").save()
	for range 2 { // the host stores a route's name once five clients have used it
		site.newUser("v1").save()
	}
	d.awaitRouteWarning(failedUsers)
	return site
}

// suspicions returns the records of storeSuspicions that do not expire.
func (d *deployment) suspicions() map[string]proto.Message {
	comparison := query(d, &donav1.RolloutDetail{}, "rollout report notes").GetComparison()
	suspected := &donav1.Comparison{}
	for _, r := range comparison.GetSuspectedRoutes() {
		suspected.SuspectedRoutes = append(suspected.SuspectedRoutes, &donav1.SuspectedRoute{
			Route: r.GetRoute(), Symptom: r.GetSymptom(), Clients: r.GetClients(), Corroborated: r.GetCorroborated(), Proven: r.GetProven(),
		})
	}
	return map[string]proto.Message{
		"suspected routes": suspected,
		"uncaught errors":  &donav1.Comparison{NewErrors: comparison.GetNewErrors(), ErrorsCompared: comparison.GetErrorsCompared()},
		"inspect setting":  query(d, &donav1.ExportReply{}, "export notes"),
	}
}

// continueSuspicions checks that the stored warnings and test still apply, and that a new failure
// and a new error add to the stored ones.
func (d *deployment) continueSuspicions(site *notesSite, stored *donav1.RouteTest) {
	t := d.t
	d.awaitRouteWarning(failedUsers)
	d.awaitNewError(1)
	systest.Within(t, patience, func() error {
		want := stored
		if time.Now().Unix() >= stored.GetUntilUnix() {
			want = nil
		}
		if got := d.runningTest(); !proto.Equal(got, want) {
			return fmt.Errorf("the running test is %v, want %v", got, want)
		}
		return nil
	})

	user := site.newUser("v2")
	user.save()
	d.awaitRouteWarning(failedUsers + 1)

	// The saved data of 0.7.0 has no retries, so its test continues only once some have failed.
	other := site.newUser("v2")
	for attempt := 0; attempt < 5 && d.runningTest() == nil; attempt++ {
		user.save()
		other.save()
		time.Sleep(time.Second)
	}
	got := d.awaitTest()
	got.UntilUnix = stored.GetUntilUnix()
	if !proto.Equal(got, stored) {
		t.Errorf("the test has changed from %v to %v", stored, got)
	}
	movesOnlyRetry := func(user notesUser) bool {
		systest.UntilWithin(t, patience, "the test moves a retry to v1", func() bool { return user.save() == "v1" })
		return user.send(http.MethodGet, "/") == "v2"
	}
	// The rollout may draw new cohorts once meanwhile, which can move the first user.
	if !movesOnlyRetry(user) && !movesOnlyRetry(site.newUser("v2")) {
		t.Error("the users' other requests have moved to v1")
	}

	// The current dona run must give both errors the IDs under which they are stored.
	d.printErrors(current, "v2", oldError+newError)
	d.awaitNewError(2)
}

// serveNotes registers a variant that responds with its name. v2 cannot save.
func (d *deployment) serveNotes(v version, variant string) {
	address := systest.Serve(d.t, func(w http.ResponseWriter, r *http.Request) {
		if variant == "v2" && r.Method == http.MethodPost {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = io.WriteString(w, variant) // the client may have gone
	})
	d.start(v.program("dona"), "register", "notes", "--identity", d.Path("notes"), "--variant", variant, "--address", address)
}

// printErrors starts an instance of notes that prints the traces once.
func (d *deployment) printErrors(v version, variant, traces string) *systest.Process {
	return d.start(v.program("dona"), "run", "notes", "--identity", d.Path("notes"), "--variant", variant, "--inspect", "--",
		"sh", "-c", `printf %s "$1" >&2; exec "$0"`, current.program("site"), traces)
}

func (d *deployment) awaitNewError(count int) {
	d.t.Helper()
	d.awaitWarning("prints a new uncaught error", fmt.Sprintf("KeyError at views.py:12 in save; count: %d,", count))
}

func (d *deployment) awaitRouteWarning(users int) {
	d.t.Helper()
	d.awaitWarning("POST /notes keeps failing on v2", fmt.Sprintf("users affected: %d;", users))
}

// awaitWarning waits until notes has exactly one warning about a subject, and that has the detail.
func (d *deployment) awaitWarning(subject, detail string) {
	d.t.Helper()
	systest.Within(d.t, patience, func() error {
		rollout := query(d, &donav1.StatusReply{}, "status notes").GetRollout()
		found := slices.DeleteFunc(slices.Clone(rollout.GetWarnings()), func(w string) bool { return !strings.Contains(w, subject) })
		if len(found) != 1 || !strings.Contains(found[0], detail) {
			return fmt.Errorf("want one warning with %q, which also has %q; got %v", subject, detail, rollout)
		}
		return nil
	})
}

// runningTest returns the test in the snapshot of notes, or nil.
func (d *deployment) runningTest() *donav1.RouteTest {
	ctx, cancel := context.WithTimeout(d.t.Context(), patience)
	defer cancel()
	conn := d.connect("notes", d.address)
	defer conn.Close()
	stream, err := donav1.NewControlPlaneClient(conn).WatchConfig(ctx, &donav1.WatchConfigRequest{Service: "notes"})
	must(d.t, err)
	snapshot, err := stream.Recv()
	must(d.t, err)
	tests := snapshot.GetRouteWatch().GetTests()
	if len(tests) == 0 {
		return nil
	}
	if len(tests) > 1 {
		d.t.Errorf("want one test, got %v", tests)
	}
	return tests[0]
}

func (d *deployment) awaitTest() (test *donav1.RouteTest) {
	d.t.Helper()
	systest.Within(d.t, patience, func() error {
		if test = d.runningTest(); test == nil {
			return errors.New("no test is running")
		}
		return nil
	})
	return test
}

// notesSite is a sticky proxy of notes. Each user has its own address in network, an IPv6 /32.
type notesSite struct {
	t              *testing.T
	proxy, network string
	users          int
}

func (d *deployment) startNotesProxy(v version, network string) *notesSite {
	site := &notesSite{t: d.t, proxy: d.Address(), network: network}
	d.start(v.program("dona"), "proxy", "--identity", d.Path("notes"), "--service", "notes", "--sticky", "--trusted-proxy", "127.0.0.1", "--region", outside, "--listen", site.proxy)
	systest.Within(d.t, patience, func() error {
		_, err := get(http.DefaultClient, "http://"+site.proxy)
		return err
	})
	return site
}

type notesUser struct {
	site    *notesSite
	client  *http.Client
	address string
}

// newUser returns a user whose first visit has gone to the variant.
func (s *notesSite) newUser(variant string) (u notesUser) {
	s.t.Helper()
	systest.UntilWithin(s.t, patience, "a new user gets "+variant, func() bool {
		jar, err := cookiejar.New(nil)
		must(s.t, err)
		s.users++
		u = notesUser{s, &http.Client{Jar: jar, Timeout: patience}, fmt.Sprintf("%s:%x::1", s.network, s.users)}
		return u.send(http.MethodGet, "/") == variant
	})
	return u
}

func (u notesUser) save() (variant string) { return u.send(http.MethodPost, "/notes") }

func (u notesUser) send(method, path string) (variant string) {
	t := u.site.t
	request, err := http.NewRequest(method, "http://"+u.site.proxy+path, nil)
	must(t, err)
	request.Header.Set("Sec-Fetch-Mode", "navigate")
	request.Header.Set("X-Forwarded-For", u.address)
	response, err := u.client.Do(request)
	must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(t, err)
	return string(body)
}
