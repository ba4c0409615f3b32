//go:build linux

package summary

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These tests run the actions of real messages as they were shown, immediately and after later releases.

// withApproval waits before a version's first visitor, and then until a command promotes it.
const withApproval = "steps: [{percent: 0, duration: 1s, approve: true}, 100], step: 1h, evidence_wait: 1h, standby: 1h"

// saveFails matches the headline of v2's warning, which has a hash in place of a path that few users request.
const saveFails = `POST \S+ fails on v2`

// An offer is an action as a message shows it.
type offer struct{ Label, Command string }

type offers []offer

var offerOnScreen = regexp.MustCompile(`  ([A-Z][^\r\n\x1b]*?)  +(dona rollout [^\r\n\x1b]*)[\r\x1b]`)

func offersOnScreen(screen string) (all offers) {
	for _, match := range offerOnScreen.FindAllStringSubmatch(screen, -1) {
		all = append(all, offer{match[1], match[2]})
	}
	return all
}

func (all offers) includes(others offers) bool {
	return !slices.ContainsFunc(others, func(o offer) bool { return !slices.Contains(all, o) })
}

// labelled returns the offers whose label has a prefix.
func (all offers) labelled(prefix string) offers {
	return slices.DeleteFunc(slices.Clone(all), func(o offer) bool { return !strings.HasPrefix(o.Label, prefix) })
}

// awaitHeadline waits for a summary, and returns what status and watch offer with it on a terminal.
func (s *summarySite) awaitHeadline(pattern string) (shown offers) {
	s.Helper()
	var want offers
	systest.Until(s, "the headline "+pattern, func() bool {
		summary := s.WebStatus().GetRollout().GetSummary()
		want = nil
		for _, a := range summary.GetActions() {
			want = append(want, offer{a.Label, a.Command})
		}
		return regexp.MustCompile("^" + pattern).MatchString(summary.GetHeadline())
	})
	for _, command := range []string{"dona rollout status web", "dona rollout watch web"} {
		terminal := s.Background("terminal", "env TERM=xterm NO_COLOR=1 script -qfec 'stty cols 200; exec %s' /dev/null </dev/null", command)
		var found offers
		systest.Until(s, fmt.Sprintf("%s to offer %q", command, want), func() bool {
			found = offersOnScreen(terminal.Output())
			return strings.Contains(terminal.Output(), "web: ") && found.includes(want)
		})
		terminal.Kill()
		shown = shown.union(found)
	}
	return shown
}

func (all offers) union(others offers) offers {
	for _, o := range others {
		if !slices.Contains(all, o) {
			all = append(all, o)
		}
	}
	return all
}

// notified waits for a notification whose headline starts with a pattern, and returns its offers.
func (s *summarySite) notified(pattern string) (found offers) {
	s.Helper()
	systest.Until(s, "a notification with the headline "+pattern, func() bool {
		for body := range s.mail.Accepted.Range {
			var e struct {
				Release struct {
					Headline string
					Actions  offers
				}
			}
			s.Must(json.Unmarshal([]byte(body.(string)), &e))
			if regexp.MustCompile("^" + pattern).MatchString(e.Release.Headline) {
				found = e.Release.Actions
				return true
			}
		}
		return false
	})
	return found
}

// inUse returns the versions that serve or are being released.
func (s *summarySite) inUse() []string {
	s.Helper()
	var r *donav1.RolloutStatus
	systest.Until(s, "the status", func() bool {
		r = s.WebStatus().GetRollout()
		return r != nil
	})
	switch {
	case r.State == donav1.RolloutStatus_STATE_PROMOTED:
		return []string{r.CanaryVariant}
	case r.EndedUnix != 0:
		return []string{r.StableVariant}
	}
	return []string{r.StableVariant, r.CanaryVariant}
}

// attempt runs a command, which may fail, and checks that it removes only versions that its label names.
func (s *summarySite) attempt(o offer) (output string, err error) {
	s.Helper()
	before := s.inUse()
	out, err := s.Command(o.Command).CombinedOutput()
	after := s.inUse()
	for _, variant := range before {
		if !slices.Contains(after, variant) && !slices.Contains(strings.Fields(strings.ReplaceAll(o.Label, ",", "")), variant) {
			s.Fatalf("%q has removed %s: %s\n%s", o.Label, variant, o.Command, out)
		}
	}
	return string(out), err
}

// take runs current offers, of which there must be at least one.
func (s *summarySite) take(current offers) {
	s.Helper()
	if len(current) == 0 {
		s.Fatalf("the action is not offered: %v", s.WebStatus().GetRollout().GetSummary())
	}
	for _, o := range current {
		if out, err := s.attempt(o); err != nil {
			s.Fatalf("%s: %v\n%s", o.Command, err, out)
		}
	}
}

// takeLate runs the offers of old messages. Each works or is rejected, and all versions stay in use.
func (s *summarySite) takeLate(old offers) {
	s.Helper()
	before := s.inUse()
	for _, o := range old {
		out, err := s.attempt(o)
		isRejected := strings.Contains(out, "no longer the newest rollout") || strings.Contains(out, "PROMOTED") || strings.Contains(out, "not quarantined")
		if after := s.inUse(); !slices.Equal(after, before) || err != nil && !isRejected {
			s.Fatalf("%s: %v; %v were in use, and now %v\n%s", o.Command, err, before, after, out)
		}
	}
}

// newSiteWithBrokenSave promotes v2, on which saving fails, and returns the offers of its warning.
func newSiteWithBrokenSave(t *testing.T) (s *summarySite, onScreen, inChat offers) {
	s = newSummarySite(t, withApproval)
	for range 3 {
		s.submit("/save", len(s.users))
	}
	s.release("v2", map[string]int{"/save": http.StatusInternalServerError})
	s.take(s.notified("v2 has passed this step").labelled("Approve"))
	s.Sh("dona rollout promote web --all")
	s.expectServing("v2")
	s.provokeWarning("/save")
	return s, s.awaitHeadline(saveFails), s.notified(saveFails)
}

func TestNotificationGoesBack(t *testing.T) {
	s, _, inChat := newSiteWithBrokenSave(t)
	s.take(inChat.labelled("Go back to v1 from v2"))
	s.expectServing("v1")
	s.take(s.awaitHeadline("v2 was rolled back on request").union(s.notified("v2 was rolled back on request")))
}

func TestGoingBackDuringAFixNamesIt(t *testing.T) {
	s, _, _ := newSiteWithBrokenSave(t)
	s.submit("/save", 1)
	s.release("v3", nil)
	s.take(s.notified("v3 has passed this step").labelled("Go back to v1 from v2, and cancel v3"))
	s.expectServing("v1")
}

func TestCancelledFixStillOffersTheWayBack(t *testing.T) {
	s, _, _ := newSiteWithBrokenSave(t)
	s.submit("/save", 1)
	s.release("v3", nil)
	s.awaitHeadline("v3 has passed this step")
	s.Sh("dona rollout abort web")
	s.take(s.notified("the release of v3 was cancelled; " + saveFails).labelled("Go back to v1 from v2"))
	s.expectServing("v1")
}

func TestNoActionRemovesAFix(t *testing.T) {
	s, onScreen, inChat := newSiteWithBrokenSave(t)
	warning := onScreen.union(inChat)
	old := warning.labelled("Go back") // accepting would end the warning
	const stillFails = "; " + saveFails

	s.submit("/save", 1) // the warning ends five minutes after the last failure
	s.release("v3", nil)
	approval := s.awaitHeadline("v3 has passed this step.*" + stillFails).union(s.notified("v3 has passed this step"))
	s.takeLate(old)
	s.Sh("dona rollout abort web")
	cancelled := s.awaitHeadline("the release of v3 was cancelled" + stillFails).union(s.notified("the release of v3 was cancelled"))
	s.take(cancelled.labelled("Details"))
	old = slices.Concat(old, approval, cancelled)

	s.submit("/save", 1)
	s.release("v4", nil)
	approval = s.awaitHeadline("v4 has passed this step.*" + stillFails).union(s.notified("v4 has passed this step"))
	s.takeLate(old)
	s.submit("/save", 1)
	s.take(approval.labelled("Approve"))
	releasing := s.awaitHeadline("v4 is being released.*" + stillFails)
	s.takeLate(old)
	s.Sh("dona rollout pause web")
	paused := s.awaitHeadline("an operator has paused the release of v4" + stillFails)
	s.take(paused.labelled("Resume"))

	s.Sh("dona rollout promote web --all")
	promotion := s.notified("v4 is live, but an operator skipped its checks; it replaces v2, on which POST .* failed")
	s.take(promotion.union(s.awaitHeadline("v4 is live")))
	namesTheFix := func(o offer) bool { return strings.HasSuffix(o.Label, "and cancel v4") }
	s.takeLate(slices.DeleteFunc(slices.Concat(old, warning, approval, releasing, paused), namesTheFix))
	s.expectServing("v4")
	if got := s.inUse(); !slices.Equal(got, []string{"v4"}) {
		t.Errorf("%v are in use", got)
	}
}

func TestAllowingARolledBackVersionRemovesNoFix(t *testing.T) {
	t.Parallel()
	for action, rollBack := range map[string]func(*testing.T) (*summarySite, offers){
		"Accept": func(t *testing.T) (*summarySite, offers) {
			s := newSummarySite(t, withApproval+", rehearse: true, rehearse_paths: [/, /sale]")
			s.release("v2", map[string]int{"/sale": http.StatusNotFound})
			return s, s.awaitHeadline("v2 was stopped").union(s.notified("v2 was stopped"))
		},
		"Allow": func(t *testing.T) (*summarySite, offers) {
			s := newSiteAfterASharedBreach(t)
			old := s.awaitHeadline("v2 was rolled back").union(s.notified("both versions fail the check"))
			s.Sh("rm outage; echo '{service: web, rollout: {auto: true, %s}}' | dona apply -f -", withApproval)
			return s, old
		},
	} {
		t.Run(action, func(t *testing.T) {
			s, old := rollBack(t)
			if len(old.labelled(action)) == 0 {
				t.Fatalf("the offers are %q", old)
			}
			s.release("v3", nil)
			approval := s.awaitHeadline("v3 has passed this step")
			s.takeLate(old)
			s.take(approval.labelled("Approve"))
			s.expectServing("v3")
			s.Sh("dona rollout promote web --all")
			s.takeLate(old)
			s.awaitHeadline("v3 is live")
			s.expectServing("v3")

			s.release("v4", nil)
			s.take(s.awaitHeadline("v4 has passed this step").labelled("Cancel the release of v4"))
			s.expectServing("v3")
		})
	}
}
