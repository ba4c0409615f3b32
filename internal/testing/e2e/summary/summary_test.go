//go:build linux

package summary

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A summarySite is the service web behind a proxy. Each page names the version that served it.
type summarySite struct {
	*sandbox
	front string
	v1    *shell.Process
	users []*http.Client
	mail  *shell.Mailbox
}

// newSummarySite starts v1. settings complete the service's rollout section.
func newSummarySite(t *testing.T, settings string, checks ...string) *summarySite {
	s := &summarySite{sandbox: newSandbox(t, "script", "stty")}
	s.mail = s.NewMailbox()
	s.StartMTLSHost("web")
	for _, check := range checks { // it fails while a file of its name exists
		s.Write(check+".sh", fmt.Sprintf("#!/bin/sh\n[ ! -e '%s' ]\n", s.Path(check)))
		s.Sh("dona plugin install --plugin-dir cluster/plugins --exec %s %[1]s.sh", check)
	}
	s.Sh("echo '{service: web, rollout: {auto: true, %s}}' | dona apply -f -", settings)
	s.v1 = s.release("v1", nil)
	s.Sh("dona rollout watch web --variant v1")
	s.front = s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --sticky --listen %s", s.front)
	for range 4 {
		jar, err := cookiejar.New(nil)
		s.Must(err)
		s.users = append(s.users, &http.Client{Jar: jar, Timeout: systest.Patience})
	}
	s.expectServing("v1")
	return s
}

// release registers a version that returns the given status for some paths.
func (s *summarySite) release(variant string, broken map[string]int) *shell.Process {
	return s.RegisterWeb(variant, systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if status := broken[r.URL.Path]; status != 0 {
			w.WriteHeader(status)
		}
		fmt.Fprintf(w, "<html><body><p>The notes of the team.</p><!-- %s --></body></html>", variant)
	}))
}

// request returns the page, which is empty after an error.
func (s *summarySite) request(user *http.Client, method, path string) string {
	request, err := http.NewRequestWithContext(s.Context(), method, "http://"+s.front+path, nil)
	s.Must(err)
	request.Header.Set("Sec-Fetch-Mode", "navigate")
	response, err := user.Do(request)
	if err != nil {
		return ""
	}
	defer func() { _ = response.Body.Close() }()
	page, _ := io.ReadAll(response.Body) // the caller checks the text
	return string(page)
}

func (s *summarySite) expectServing(variant string) {
	s.Helper()
	for _, user := range s.users {
		systest.Until(s, variant+" to serve", func() bool { return strings.Contains(s.request(user, http.MethodGet, "/"), variant) })
	}
}

// submit lets users post a form, and the others read. The host records two outcomes a second for a client.
func (s *summarySite) submit(path string, users int) {
	for i, user := range s.users {
		s.request(user, http.MethodGet, "/")
		if i < users {
			s.request(user, http.MethodPost, path)
		}
	}
	time.Sleep(500 * time.Millisecond)
}

func (s *summarySite) expectState(want donav1.RolloutStatus_State) {
	s.Helper()
	systest.Until(s, want.String(), func() bool { return s.WebStatus().GetRollout().GetState() == want })
}

// onTerminal returns what a command, which may fail, writes to a narrow terminal.
func (s *summarySite) onTerminal(command string) string {
	return s.Sh("TERM=xterm NO_COLOR=1 script -qec 'stty cols 50; %s' /dev/null </dev/null || true", command)
}

// offered returns the command with that verb which the summary offers, or "".
func (s *summarySite) offered(verb string) string {
	summary, _, _ := strings.Cut(s.onTerminal("dona rollout status web"), "\n  steps ")
	if match := regexp.MustCompile(`  (dona rollout ` + verb + ` [^\r\n]*)`).FindStringSubmatch(summary); match != nil {
		return match[1]
	}
	return ""
}

// follow runs a command as soon as the summary offers it, and returns its output.
func (s *summarySite) follow(verb string) string {
	s.Helper()
	var command string
	systest.Until(s, "the summary to offer "+verb, func() bool {
		command = s.offered(verb)
		return command != ""
	})
	return s.Sh("%s", command)
}

// provokeWarning lets one user fail on a route, which causes no rollback.
func (s *summarySite) provokeWarning(path string) {
	s.Helper()
	systest.Until(s, "a warning about "+path, func() bool {
		s.submit(path, 1)
		return s.WebStatus().GetRollout().GetSummary().GetLevel() == donav1.ReleaseSummary_LEVEL_WARNING
	})
}

func TestSummaryAcceptsAndGoesBackInEachPhase(t *testing.T) {
	t.Parallel()
	for phase, settings := range map[string]string{"steps": "standby: 1h", "standby": "standby: 1h", "bake": "bake: 24h", "stopped": "bake: 24h"} {
		t.Run(phase, func(t *testing.T) {
			s := newSummarySite(t, "steps: [100], step: 1h, evidence_wait: 1h, "+settings)
			for range 3 {
				s.submit("/subscribe", len(s.users))
				s.submit("/save", len(s.users))
			}
			s.release("v2", map[string]int{"/subscribe": http.StatusInternalServerError, "/save": http.StatusInternalServerError})
			s.expectServing("v2")
			if phase != "steps" {
				s.Sh("dona rollout promote web --all")
			}

			s.provokeWarning("/subscribe")
			s.follow("accept")
			systest.Until(s, "the warning to end", func() bool { return s.offered("rollback") == "" })
			s.expectServing("v2")

			if phase == "stopped" {
				s.v1.SignalGroup(syscall.SIGTERM)
				s.v1.Wait()
			}
			s.provokeWarning("/save")
			s.follow("rollback")
			if phase == "stopped" {
				s.expectState(donav1.RolloutStatus_STATE_HOLDING)
				s.release("v1", nil)
			}
			s.expectState(donav1.RolloutStatus_STATE_ROLLED_BACK)
			s.expectServing("v1")
		})
	}
}

func TestSummaryControlsARollout(t *testing.T) {
	s := newSummarySite(t, "steps: [{percent: 0, duration: 1s, approve: true}, 100], step: 1h, evidence_wait: 1h")
	s.release("v2", nil)
	s.follow("approve")
	s.expectServing("v2")

	// A notification's commands name their rollout.
	s.ExpectFailure("dona rollout abort web --rollout r0", "no longer the newest rollout")
	s.ExpectFailure("dona rollout rollback web --to v1 --rollout r0", "no longer the newest rollout")
	s.Sh("dona rollout pause web --rollout %s", s.WebStatus().GetRollout().GetId())
	s.follow("resume")
	s.expectState(donav1.RolloutStatus_STATE_PROGRESSING)

	s.Sh("dona rollout pause web")
	s.follow("abort")
	s.expectState(donav1.RolloutStatus_STATE_ABORTED)
	s.expectServing("v1")
}

func TestSummaryExplainsAndAcceptsARollback(t *testing.T) {
	s := newSummarySite(t, "steps: [100], step: 1h, evidence_wait: 1h, rehearse: true, rehearse_paths: [/, /sale]")
	s.release("v2", map[string]int{"/sale": http.StatusNotFound})
	s.expectState(donav1.RolloutStatus_STATE_ROLLED_BACK)
	// The long reason and the advice are in the report. stderr is the terminal too.
	screen := s.onTerminal("dona rollout watch web --variant v2")
	if !strings.HasPrefix(screen, "\x1b[Jweb: v2 ") || !strings.HasSuffix(screen, "%\r\n\x1b[Jdona: web: v2 was not released\r\n") {
		t.Errorf("want only the summary, the steps and a short error:\n%q", screen)
	}
	if report := s.follow("report"); !strings.Contains(report, "web v1 -> v2: ROLLED_BACK") || !strings.Contains(report, "/sale") {
		t.Errorf("the report does not explain the rollback:\n%s", report)
	}
	s.follow("accept")
	s.expectServing("v2")
}

// newSiteAfterASharedBreach rolls v2 back for a check that v1 fails too, until the file outage is removed.
func newSiteAfterASharedBreach(t *testing.T) *summarySite {
	s := newSummarySite(t, "steps: [100], step: 1s, evidence_wait: 1s, analysis: [{name: outage, provider: exec, interval: 1s, after_promotion: 1h}]", "outage")
	s.release("v2", nil)
	systest.Until(s, "the promotion", func() bool {
		s.submit("/save", len(s.users))
		return s.WebStatus().GetRollout().GetState() == donav1.RolloutStatus_STATE_PROMOTED
	})
	s.Write("outage", "")
	systest.Until(s, "both versions to fail the check", func() bool {
		s.submit("/save", len(s.users))
		return s.offered("lift") != ""
	})
	s.expectServing("v1")
	return s
}

func TestSummaryTriesAgainAfterASharedBreach(t *testing.T) {
	s := newSiteAfterASharedBreach(t)
	s.Sh("rm outage; %s", s.offered("lift"))
	s.expectServing("v2")
}
