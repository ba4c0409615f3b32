package canary

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/sentencetest"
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
	withWarning := func(warning *donav1.Alert) *donav1.VariantStatus {
		status := proto.CloneOf(running)
		warning.Text = "a warning"
		addWarning(status.Rollout, warning)
		return status
	}
	holding, queued := proto.CloneOf(running), proto.CloneOf(failed)
	holding.Rollout.State, holding.Rollout.Alarm = donav1.RolloutStatus_STATE_HOLDING, "rollout of b exceeded its progress deadline"
	holding.Rollout.Analysis = []*donav1.AnalysisResult{{Name: "orders", Detail: "no series"}}
	queued.State, queued.Reason = donav1.VariantStatus_STATE_HELD, "waiting: its rollout has not started yet"
	queued.Cause = donav1.VariantStatus_CAUSE_QUEUED
	for _, c := range []struct {
		replicaSets string
		status      *donav1.VariantStatus
		want        string
	}{
		{duringCanary, failing(running, 2, "POST /save", "GET /cart"), "RouteSuspected"},
		{afterPromotion, failing(promoted, 2, "POST /save"), "RouteSuspected"},
		{afterPromotion, failingSuccessor(), "CanaryWarning"},
		{duringCanary, withWarning(&donav1.Alert{Kind: donav1.Alert_KIND_UNCAUGHT_ERROR, Variant: "b", GoBack: "a"}), "CanaryWarning"},
		{duringCanary, withWarning(&donav1.Alert{Kind: donav1.Alert_KIND_CHECK_WITHOUT_DATA, Variant: "b", Check: "orders"}), "CanaryWarning"},
		{duringCanary, withWarning(&donav1.Alert{Kind: donav1.Alert_KIND_ACCEPT_LIST}), "AcceptList"},
		{duringCanary, withWarning(&donav1.Alert{Kind: donav1.Alert_KIND_LOGIN_NOT_REHEARSED}), "RehearsalIncomplete"},
		{duringCanary, withWarning(&donav1.Alert{Kind: donav1.Alert_KIND_NOT_STICKY}), "SessionsAtRisk"},
		{duringCanary, holding, "CanaryWaiting"},
		{duringCanary, failed, "CanaryRolledBack"},
		{duringCanary, queued, ""},
	} {
		want := eventsOf(decideWith(named(c.replicaSets), c.status, now.Add(time.Minute)))
		if !strings.Contains(want, c.want) {
			t.Errorf("no Event has the reason %s:\n%s", c.want, want)
		}
		for seed := range sentencetest.Seeds {
			scrambled := sentencetest.Scrambled(c.status, seed)
			if got := eventsOf(decideWith(named(c.replicaSets), scrambled, now.Add(time.Minute))); got != want {
				t.Errorf("got\n%s\nwant\n%s\nfor %v", got, want, scrambled)
			}
		}
	}
}
