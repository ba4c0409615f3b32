package canary

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/oldtext/oldtexttest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var kubectlCommand = regexp.MustCompile(`kubectl [^;]*`)

// eventsOf lists the types and reasons of a plan's Events, and the commands that they offer.
func eventsOf(p plan) string {
	lines := []string{p.event.kind + " " + p.event.reason}
	for _, n := range p.notices {
		lines = append(lines, fmt.Sprint(n.kind, " ", n.reason, " ", kubectlCommand.FindAllString(n.message, -1)))
	}
	return strings.Join(lines, "\n")
}

func TestSentencesDoNotChangeAnEvent(t *testing.T) {
	withWarning := func(text string) *donav1.VariantStatus {
		status := proto.CloneOf(running)
		status.Rollout.Warnings = []string{text}
		return status
	}
	holding, successor, queued := proto.CloneOf(running), failing(promoted, 2, "GET /"), proto.CloneOf(failed)
	holding.Rollout.State, holding.Rollout.Alarm = donav1.RolloutStatus_STATE_HOLDING, "rollout of b exceeded its progress deadline"
	holding.Rollout.Analysis = []*donav1.AnalysisResult{{Name: "orders", Detail: "no series"}}
	successor.Rollout.Warnings, successor.Rollout.Summary.Details = nil, []string{"b is failing requests, so a stays on standby"}
	queued.State, queued.Reason = donav1.VariantStatus_STATE_HELD, "waiting: its rollout has not started yet"
	for _, c := range []struct {
		replicaSets string
		status      *donav1.VariantStatus
		want        string
	}{
		{duringCanary, failing(running, 2, "POST /save", "GET /cart"), "RouteSuspected"},
		{afterPromotion, failing(promoted, 2, "POST /save"), "RouteSuspected"},
		{afterPromotion, fromOldHost(failing(promoted, 2, "POST /save")), "RouteSuspected"},
		{afterPromotion, successor, "CanaryWarning"},
		{duringCanary, withWarning("b prints a new uncaught error: KeyError; to go back, run: dona rollout rollback web --to a"), "CanaryWarning"},
		{duringCanary, withWarning("check orders has no data after the promotion of b, so it cannot roll back"), "CanaryWarning"},
		{duringCanary, withWarning("the accept list has obsolete entries"), "AcceptList"},
		{duringCanary, withWarning("the pages behind the login were not rehearsed"), "RehearsalIncomplete"},
		{duringCanary, withWarning("browsers load pages through a proxy"), "SessionsAtRisk"},
		{duringCanary, holding, "CanaryWaiting"},
		{duringCanary, failed, "CanaryRolledBack"},
		{duringCanary, queued, ""},
	} {
		status := oldtexttest.Received(c.status)
		want := eventsOf(decideWith(named(c.replicaSets), status, now.Add(time.Minute)))
		if !strings.Contains(want, c.want) {
			t.Errorf("no Event has the reason %s:\n%s", c.want, want)
		}
		for seed := range oldtexttest.Seeds {
			scrambled := oldtexttest.Scrambled(status, seed)
			if got := eventsOf(decideWith(named(c.replicaSets), scrambled, now.Add(time.Minute))); got != want {
				t.Errorf("got\n%s\nwant\n%s\nfor %v", got, want, scrambled)
			}
		}
	}
}
