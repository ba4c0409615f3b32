//go:build linux

package verdict

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A plainSite runs testdata/plain.js with a new site's settings, on two hosts that send notifications.
type plainSite struct {
	*setupSite
	program string

	mu     sync.Mutex
	events []webhookEvent
}

type webhookEvent struct {
	ID, Type, Source, Summary string
}

func startPlainSite(t *testing.T) *plainSite {
	systest.Long(t)
	systest.Tool(t, "node")
	program, err := filepath.Abs("testdata/plain.js")
	systest.Must(t, err)
	s, system := &plainSite{program: program}, systest.New(t, systest.Programs(t))
	receivers := fmt.Sprintf(`receivers: [{name: ops, url: "http://%s", signing_key: %s}]`, systest.Serve(t, s.receive), rand.Text()+"AAAAAAAAAAAAAAAAAA")
	system.Env = append(system.Env, "DONA_NOTIFICATIONS_FILE="+system.Write("notifications.yaml", receivers))
	s.setupSite = startSetupSite(t, system.StartCluster("", "a", "b"), "notes", "/", program, system.Path(), "v1")
	return s
}

func (s *plainSite) receive(_ http.ResponseWriter, r *http.Request) {
	var event webhookEvent
	if json.NewDecoder(r.Body).Decode(&event) != nil {
		return // the host is stopping
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.events, event) { // delivery is at least once
		s.events = append(s.events, event)
	}
}

// raised returns the alarms of a source that the webhook has received.
func (s *plainSite) raised(source string) []webhookEvent {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.events), func(e webhookEvent) bool { return e.Type != "alarm.raised" || e.Source != source })
}

func (s *plainSite) argsOfV2() []string { return []string{s.program, s.Path(), "v2"} }

func (s *plainSite) setFault(name string) { s.Write("v2.fault", name) }

// promoteV2 releases a version that has no fault yet.
func (s *plainSite) promoteV2() *systest.Process {
	s.t.Helper()
	v2 := s.release(s.argsOfV2()...)
	s.expectResult("PROMOTED")
	return v2
}

// detail returns nil if the rollout cannot be read. It calls the host that the other programs do not use.
func (s *plainSite) detail() *donav1.RolloutDetail {
	d, _ := donav1.NewInsightsClient(s.Hosts[1].Conn).GetRollout(s.t.Context(), &donav1.GetRolloutRequest{Service: s.name})
	return d
}

func (s *plainSite) summary() *donav1.ReleaseSummary { return s.detail().GetStatus().GetSummary() }

// offered returns the arguments of a command that the summary offers, or nil.
func (s *plainSite) offered(kind donav1.ReleaseSummary_Action_Kind) []string {
	for _, action := range s.summary().GetActions() {
		if action.Kind == kind {
			return strings.Fields(action.Command)[1:]
		}
	}
	return nil
}

// expectInReport checks the report as text and as Markdown, without the markup and the spacing.
func (s *plainSite) expectInReport(patterns ...string) {
	s.t.Helper()
	for _, command := range []string{"rollout report --markdown", "rollout report"} {
		report := string(s.MustDona(command, s.name))
		s.t.Logf("%s:\n%s", command, report)
		words := strings.Join(strings.Fields(strings.NewReplacer("`", "", "|", "").Replace(report)), " ")
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(words) {
				s.t.Errorf("the report above does not match %s", pattern)
			}
		}
	}
}

// A user has a cookie jar and an address.
type user struct {
	*webClient
	number int
	url    string
}

func (s *plainSite) newUser(number int) *user {
	jar, err := cookiejar.New(nil)
	systest.Must(s.t, err)
	transport := &http.Transport{}
	s.t.Cleanup(transport.CloseIdleConnections)
	client := http.Client{Timeout: systest.Patience, Jar: jar, Transport: transport}
	return &user{&webClient{client, fmt.Sprintf("2001:db8:%x::1", number+1)}, number, s.url}
}

func (u *user) request(ctx context.Context, method, path string) {
	u.send(ctx, method, u.url+path, "", http.Header{"Sec-Fetch-Mode": {"navigate"}, "X-Message": {rand.Text()}})
}

// browse lets each user act once in each interval, until stop is called.
func (s *plainSite) browse(users int, interval time.Duration, act func(*user)) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	for number := range users {
		u := s.newUser(number)
		running.Go(func() {
			for wait := interval * time.Duration(number) / time.Duration(users); backoff.Sleep(ctx, wait) == nil; wait = interval {
				act(u)
			}
		})
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

// served counts the users' requests that a variant got first, since a time. The proxy repeats some.
type served struct{ requests, failures, crashes uint64 }

func (s *plainSite) served(variant string, since time.Time) (counts served) {
	log, err := os.ReadFile(s.Path("requests.log"))
	systest.Must(s.t, err)
	seen := map[string]bool{}
	for line := range strings.Lines(string(log)) {
		var id, server string
		var unixMS, status int64
		if _, err := fmt.Sscanf(line, "%s %s %d %d\n", &id, &server, &unixMS, &status); err != nil || seen[id] {
			continue
		}
		seen[id] = true
		if server != variant || unixMS < since.UnixMilli() {
			continue
		}
		counts.requests++
		switch status {
		case http.StatusInternalServerError:
			counts.failures++
		case 0:
			counts.crashes++
		}
	}
	return counts
}

// expectLateFailures waits until the hosts have counted every failure that v2 has logged, and returns their
// number. v2 must have failed only since its promotion, and the users must have stopped.
func (s *plainSite) expectLateFailures() uint64 {
	s.t.Helper()
	promoted := time.UnixMilli(s.detail().GetTrafficAfterPromotion().GetPromotedUnixMs())
	// The series begins with the whole second of the promotion, and with the requests that ended in it.
	least, most := s.served("v2", promoted), s.served("v2", promoted.Add(-5*time.Second))
	systest.Eventually(s.t, func() error {
		var requests, failures uint64
		for _, point := range s.detail().GetTrafficAfterPromotion().GetPoints() {
			requests += point.Canary.GetRequests()
			failures += point.Canary.GetErrors()
		}
		if failures != least.failures || requests < least.requests || requests > most.requests {
			return fmt.Errorf("the chart has %d failures in %d requests, and v2 has logged %+v", failures, requests, least)
		}
		return nil
	})
	return least.failures
}

// crash lets a user end v2's process, which is then restarted as systemd would.
func (s *plainSite) crash(v2 *systest.Process, u *user) {
	s.t.Helper()
	s.setFault("crash")
	systest.Until(s.t, "v2 to crash", func() bool {
		u.request(s.t.Context(), http.MethodGet, "/report")
		exited, _ := v2.Exited()
		return exited
	})
	s.restart(v2, u)
}

func (s *plainSite) restart(v2 *systest.Process, u *user) {
	s.t.Helper()
	time.Sleep(3 * time.Second)
	restarted := time.Now()
	systest.Must(s.t, v2.Start())
	systest.Until(s.t, "v2 to serve again", func() bool {
		u.request(s.t.Context(), http.MethodGet, "/")
		return s.served("v2", restarted).requests > 0
	})
}

// awaitCrashWarning expects the number of crashes that v2 has logged.
func (s *plainSite) awaitCrashWarning() {
	s.t.Helper()
	headline := fmt.Sprintf("v2 has crashed %d times", s.served("v2", time.Time{}).crashes)
	systest.Eventually(s.t, func() error {
		if summary := s.summary(); summary.GetHeadline() != headline || summary.Level != donav1.ReleaseSummary_LEVEL_WARNING {
			return fmt.Errorf("the summary is %v, want a warning that %s", summary, headline)
		}
		return nil
	})
}
