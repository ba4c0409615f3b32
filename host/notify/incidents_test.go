package notify

import (
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// releases is what the rollout controllers of all hosts report.
type releases struct {
	current atomic.Pointer[summary.Incident]
	status  *donav1.RolloutStatus
}

func (r *releases) Incidents() []summary.Incident {
	if incident := r.current.Load(); incident != nil {
		return []summary.Incident{*incident}
	}
	return nil
}

func (r *releases) Status(store.ReadTx, string) (*donav1.RolloutStatus, error) {
	return r.status, nil
}

// fail reports routes that fail. The last one is the headline.
func (r *releases) fail(release string, level donav1.ReleaseSummary_Level, routes ...string) {
	incident := &summary.Incident{Service: "shop", Release: release, Texts: routes}
	incident.Summary = &donav1.ReleaseSummary{Level: level, Headline: routes[len(routes)-1]}
	for _, route := range routes {
		once := level == donav1.ReleaseSummary_LEVEL_NOTICE
		incident.Topics = append(incident.Topics, summary.Topic{Key: level.String() + route, Delay: 20 * time.Second, Once: once})
	}
	r.current.Store(incident)
}

func TestIncidentIsAnnouncedForEachRouteAndLevel(t *testing.T) {
	const warning, notice = donav1.ReleaseSummary_LEVEL_WARNING, donav1.ReleaseSummary_LEVEL_NOTICE
	const raised, resolved = "shop: rollout alarm raised: ", "shop: rollout alarm resolved: "
	inWorld(t, func(w *world) {
		r := &w.releases
		a, stop := w.host("a", true)
		w.host("b", true)
		a.o.Alarms.Raise(IncidentSource, "service shop: the same incident as one line")
		r.fail("r1", warning, "brief")
		w.expect(10*time.Second, "", "")
		r.fail("r1", warning, "/a")
		w.expect(30*time.Second, raised+"/a", "")
		r.fail("r1", warning, "/a", "/b")
		w.expect(time.Minute, "", "")
		r.fail("r1", warning, "/a", "/b", "/c")
		w.expect(2*time.Minute, raised+"/c", "")
		stop()
		w.host("a", true)
		r.fail("r1", warning, "/b")
		w.expect(5*time.Minute, "", "")
		r.fail("r1", notice, "/b is shared")
		w.expect(30*time.Second, raised+"/b is shared", "")
		r.current.Store(nil)
		w.expect(2*time.Minute, resolved+"/b is shared", "")

		r.fail("r1", notice, "/b is shared")
		w.expect(5*time.Minute, "", "")
		r.fail("r2", notice, "/b is shared")
		w.expect(time.Minute, raised+"/b is shared", "")
		r.fail("r2", warning, "/a")
		w.expect(time.Minute, raised+"/a", "")
	})
}

func TestSummaryStaysTextInSlackAndTemplates(t *testing.T) {
	const hostile = "<!channel> <https://x.example|ok> @here"
	e := &event{Type: typeRaised, Service: "shop", Summary: hostile, Release: &releaseInfo{
		Level: "warning", Headline: hostile, Now: hostile,
		Evidence: []evidenceInfo{{hostile, hostile, hostile}}, Actions: []actionInfo{{"accept", "Accept", "dona " + hostile}},
	}}
	body, err := slackMessage(e)
	must(t, err)
	var message any
	must(t, json.Unmarshal(body, &message))
	var literal int
	var walk func(value any, kind any)
	walk = func(value any, kind any) {
		switch v := value.(type) {
		case map[string]any:
			for _, field := range v {
				walk(field, v["type"])
			}
		case []any:
			for _, item := range v {
				walk(item, kind)
			}
		case string:
			// Slack parses nothing in the text elements of rich text.
			if kind == "text" && strings.Contains(v, hostile) {
				literal++
			} else if strings.Contains(v, "<") || v == "mrkdwn" {
				t.Errorf("%q is in an element of the type %v", v, kind)
			}
		}
	}
	walk(message, nil)
	if literal != 4 {
		t.Errorf("the label, evidence, state and command are not all in %s", body)
	}

	r := &receiver{format: "text"}
	must(t, r.setTemplate("{{.}}{{with .Release}}{{.Headline}}{{end}}"))
	if body, err := r.body(e, nil); err != nil || strings.Contains(string(body), "<!") {
		t.Errorf("the template gives %s: %v", body, err)
	}
}

func TestSlackNamesARollbackOnce(t *testing.T) {
	for variant, wantSummary := range map[string]bool{"v2": false, "v1": true} {
		body, err := slackMessage(&event{
			Type: typeRollback, Summary: "v2 was rolled back to v1 at 0%", Rollout: &rolloutInfo{Canary: "v2"},
			Release: &releaseInfo{Level: "failed", Variant: variant, Headline: "about " + variant},
		})
		must(t, err)
		if strings.Contains(string(body), "at 0%") != wantSummary {
			t.Errorf("with a headline about %s: %s", variant, body)
		}
	}
}

func TestFailoverAlarmHasTheSummaryForItsOwnRollout(t *testing.T) {
	goBack := &donav1.ReleaseSummary_Action{Kind: donav1.ReleaseSummary_Action_KIND_GO_BACK, Command: "dona rollout rollback shop --to v1 --rollout r1"}
	report := &donav1.ReleaseSummary_Action{Kind: donav1.ReleaseSummary_Action_KIND_REPORT, Command: "dona rollout report shop --variant v2"}
	dead := &donav1.ReleaseSummary{Level: donav1.ReleaseSummary_LEVEL_WARNING, Actions: []*donav1.ReleaseSummary_Action{goBack, report}}
	n := &Notifier{Releases: &releases{status: &donav1.RolloutStatus{Id: "r1", Summary: dead}}}
	failover := &statev1.AnnouncedAlarm{Source: "last_resort", Service: "shop", Text: "service shop: traffic has failed over to v1"}

	release := n.raisedEvent(nil, "key", failover, nil).Release
	if release == nil || release.Actions[0].Command != goBack.Command || release.Actions[1].Command != report.Command {
		t.Errorf("got %+v", release)
	}
	if e := n.raisedEvent(nil, "key", failover, []summary.Incident{{Service: "shop"}}); e.Release != nil {
		t.Errorf("the alarm repeats the incident's summary: %+v", e.Release)
	}
	dead.Level = donav1.ReleaseSummary_LEVEL_OK
	if e := n.raisedEvent(nil, "key", failover, nil); e.Release != nil {
		t.Errorf("the alarm looks like good news: %+v", e.Release)
	}
}

func TestBriefFailoversArePartOfAnIncidentAboutCrashes(t *testing.T) {
	const raised, resolved = "shop: last_resort alarm raised", "shop: last_resort alarm resolved"
	inWorld(t, func(w *world) {
		a, _ := w.host("a", true)
		var failedOver atomic.Bool
		a.o.Alarms.Poll(failoverSource, func() []alarm.Alarm {
			if !failedOver.Load() {
				return nil
			}
			return []alarm.Alarm{{Service: "shop", Text: "service shop: traffic has failed over to v1"}}
		})
		failOver := func(d time.Duration) {
			failedOver.Store(true)
			time.Sleep(d)
			failedOver.Store(false)
		}
		failOver(30 * time.Second)
		w.expect(2*time.Minute, raised+","+resolved, "")

		w.releases.current.Store(&summary.Incident{
			Service: "shop", Texts: []string{"crashes"}, Crashing: true, Topics: []summary.Topic{{Key: "crashes"}},
			Summary: &donav1.ReleaseSummary{Level: donav1.ReleaseSummary_LEVEL_WARNING, Headline: "crashes"},
		})
		for range 5 {
			failOver(30 * time.Second)
			time.Sleep(2 * time.Minute)
		}
		w.expect(0, "shop: rollout alarm raised: crashes", "")
		failOver(3 * time.Minute)
		w.expect(2*time.Minute, raised+","+resolved, "")

		w.releases.fail("r1", donav1.ReleaseSummary_LEVEL_WARNING, "/a")
		w.expect(time.Minute, "shop: rollout alarm raised: /a", "")
		failOver(30 * time.Second)
		w.expect(2*time.Minute, raised+","+resolved, "")
	})
}
