package judge

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// play sends saves. "a:new:500" is one of the user a to the new version.
func (s *site) play(times int, script string) {
	for step := range strings.FieldsSeq(strings.Repeat(script+" ", times)) {
		parts := strings.Split(step, ":")
		status := map[string]int{"200": 200, "401": 401, "404": 404, "500": 500}[parts[2]]
		s.send(map[string]uint8{"new": onNew, "old": onOld}[parts[1]], uint32(parts[0][0]), save, status)
	}
}

func TestMishapsAndFaults(t *testing.T) {
	for name, c := range map[string]struct {
		times  int
		script string
		want   Level
	}{
		"a deleted record":          {7, "a:new:404", Unsettled},
		"two forgotten passwords":   {3, "a:new:401 b:new:401", Unsettled},
		"corrected mistakes":        {9, "a:new:401 b:new:401 c:new:401 a:new:200 b:new:200 c:new:200", 0},
		"one burst":                 {5, "a:new:500", Unsettled},
		"one user keeps failing":    {30, "a:new:500 b:old:200", Suspected},
		"an old bug":                {30, "a:new:500 a:old:500", 0},
		"others work on the old":    {20, "a:new:404 b:new:404 c:new:404 d:old:200", Corroborated},
		"the same users work there": {6, "a:new:404 a:old:200 a:old:200 b:new:404 b:old:200 b:old:200", Proven},
		"so do only their retries":  {9, "a:new:404 a:old:200 b:new:404 b:old:200", Corroborated},
		"which fail on the new":     {6, "a:new:404 a:new:404 a:old:200 b:new:404 b:new:404 b:old:200", Proven},
		"a crowd":                   {2, "a:new:500 z:old:200 b:new:500 z:old:200 c:new:500 z:old:200 d:new:500 z:old:200 e:new:500 f:new:500", Proven},
	} {
		s := newSite(1)
		s.play(c.times, c.script)
		if got := s.worst(); got.Level != c.want {
			t.Errorf("%s: got level %d, want %d: %s", name, got.Level, c.want, got.Describe("v2", "v1"))
		}
	}
}

func TestWarningClearsOrIsAccepted(t *testing.T) {
	for name, end := range map[string]func(*site){
		"it works again": func(s *site) { s.play(7, "a:new:200") },
		"it is accepted": func(s *site) {
			s.Accept([]string{s.worst().Difference()})
			s.play(9, "a:new:500 b:new:500")
		},
	} {
		s := newSite(1)
		s.play(1, "a:new:500 b:new:500 c:new:500")
		before := s.worst().Level
		end(s)
		if after := s.worst().Level; before < Suspected || after >= Suspected {
			t.Errorf("%s: the level was %d, and is %d", name, before, after)
		}
	}
}

func TestOutageLeavesNoWarningOnARareRoute(t *testing.T) {
	s := newSite(1)
	for client := range uint32(6) {
		for _, route := range []string{board, "GET /", save} {
			s.send(onNew, client, route, 500)
		}
	}
	if f := s.worst(); f.Subject() != "the service" {
		t.Errorf("the outage is reported for %s", f.Subject())
	}
	for client := range uint32(12) {
		s.send(onNew, client, board, 200)
		s.send(onNew, client, "GET /", 200)
	}
	if f := s.worst(); f.Level != 0 {
		t.Errorf("got %s", f.Describe("v2", "v1"))
	}
}

func TestBotDoesNotMakeRefusalsUsual(t *testing.T) {
	s := newSite(1)
	s.play(200, "z:old:401")
	if level, _ := s.saves(40, 4, brokenWith(401)); level != Proven {
		t.Errorf("got level %d", level)
	}
}

func TestMonitorDoesNotClearUsersFailures(t *testing.T) {
	s := newSite(1)
	for client := range uint32(4) {
		s.identify = nil
		s.send(onNew, client, board, 500)
		s.identify = func(sample *donav1.CallSample) { sample.AnonymousRead = true }
		for range 30 {
			s.send(onNew, 99, board, 200)
		}
	}
	if level := s.worst().Level; level != Corroborated {
		t.Errorf("got level %d", level)
	}
}

func TestCrawlersDoNotDisplaceAFault(t *testing.T) {
	s := newSite(1)
	for round := range uint32(8) {
		for i := range 2 * maxRows {
			crawled := s.outcome(uint8(i%2), 99, fmt.Sprint("GET /page-", round, "-", i), errorIf(i%10 == 0, 500))
			crawled.Sample.AnonymousRead = true
			s.Add(crawled)
		}
		s.send(onNew, round%4, save, 404)
		s.send(onNew, round%4, save, 404)
		s.send(fromTest, round%4, save, 200)
	}
	if f := s.worst(); f.Level != Proven || !classify.Covers([]string{"not-found:" + save}, f.Difference()) {
		t.Errorf("got level %d for %s", f.Level, f.Difference())
	}
	if size := proto.Size(s.stored); size > 64<<10 {
		t.Errorf("the record has %d bytes", size)
	}
}

func TestHandlerIsJudgedByItself(t *testing.T) {
	s := newSite(1)
	s.stored.Settings = &donav1.StartRolloutRequest{Rehearse: new(true)}
	send := func(to uint8, client uint32, operation string, status int) {
		s.identify = func(sample *donav1.CallSample) {
			sample.Handler, sample.Operation = classify.Hash(operation), operation
		}
		s.send(to, client, "POST /graphql", status)
	}
	send(onOld, 0, "AddTag", 200)
	for client := range uint32(3) {
		send(onNew, client, "AddTag", 500)
		for range 14 {
			send(onNew, client, "Tags", 200)
		}
	}
	if f := s.worst(); f.Level != Corroborated || !strings.HasSuffix(f.Subject(), " (AddTag)") {
		t.Errorf("got level %d for %s", f.Level, f.Subject())
	}
}

func TestRarePathStaysPrivate(t *testing.T) {
	for rehearse, required := range map[bool]uint32{true: 2, false: 5} {
		s := newSite(1)
		s.stored.Settings = &donav1.StartRolloutRequest{Rehearse: &rehearse}
		for users := uint32(1); users <= required; users++ {
			s.send(onNew, users, save, 500)
			if named := strings.Contains(s.stored.String(), "/save"); named != (users == required) {
				t.Errorf("with rehearse %t and %d users, the path is stored: %t", rehearse, users, named)
			}
		}
	}
}

func TestFormIsNotBlamedForAPageThatBroke(t *testing.T) {
	for target, want := range map[string]bool{board: true, "GET /error": false} {
		s := newSite(1)
		s.send(onNew, 1, target, 403)
		login := s.outcome(onNew, 1, save, 303)
		login.Sample.Redirect, login.Sample.RedirectRoute = classify.WithinSite, classify.Hash(target)
		if got := s.Add(login).Moved; got != want {
			t.Errorf("a redirect to %s is excused: %t", target, got)
		}
	}
}

func TestOnlyAPageThatAlwaysRedirectsHasMoved(t *testing.T) {
	for _, alsoServed := range []bool{false, true} {
		s := newSite(1)
		s.send(onNew, 1, "GET /other", 200)
		if alsoServed {
			s.send(onNew, 1, board, 200)
		}
		redirect := s.outcome(onNew, 2, board, 307)
		redirect.Sample.Redirect, redirect.Sample.RedirectRoute = classify.WithinSite, classify.Hash("GET /other")
		if note := s.Add(redirect); note.Moved == alsoServed {
			t.Errorf("also served: %t; got %+v", alsoServed, note)
		}
	}
}

func TestPluginsGetFailedAndUntestedRoutes(t *testing.T) {
	s, c := newSite(1), &donav1.Comparison{}
	s.play(2, "a:new:500 a:old:200 b:new:500")
	s.Summarize(c, "v2", "v1", s.now)
	if len(c.FailedRoutes) != 1 || c.UntestedRoutes != 1 {
		t.Fatalf("got %v", c)
	}
	f := c.FailedRoutes[0]
	if got := fmt.Sprint(f.Failures, f.Clients, f.RegressedClients, f.StableSuccesses, f.Interleaved); got != "4 2 2 22 true" {
		t.Errorf("got %v", f)
	}
}

func TestFaultDoesNotBecomeUsual(t *testing.T) {
	s := newSite(1)
	s.play(20, "a:new:500 b:new:500")
	s.Record = Open(&statev1.ReleaseOutcomes{Usual: s.NextUsual()})
	s.play(1, "a:new:500 b:new:500 c:new:500")
	if level := s.worst().Level; level != Corroborated {
		t.Errorf("the next release has level %d", level)
	}
}

func TestMadeUpPageDoesNotBlameItsRoute(t *testing.T) {
	s := newSite(1)
	s.identify = func(sample *donav1.CallSample) { sample.Query, sample.Standing = 7, standingNew }
	for range 50 {
		s.send(onNew, 99, board, 500)
	}
	if f := s.worst(); f.Level != 0 {
		t.Errorf("got %s", f.Describe("v2", "v1"))
	}
}
