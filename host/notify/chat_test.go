package notify

import (
	"encoding/json"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func brokenSave() *event {
	return &event{
		Type: typeRaised, Source: IncidentSource, Service: "web", Summary: "web: rollout alarm raised", URL: "https://dodona.example/ui/",
		Release: &releaseInfo{
			Level: "warning", UsersFailing: true, Headline: "POST /@here fails on v2", Now: "v2 serves everyone.",
			Evidence: []evidenceInfo{{"POST /@here", "v2: 9 of 9 requests failed", "v1: no result"}}, Details: []string{"<!channel>"},
			Actions: []actionInfo{
				{"go_back", "Go back to v1 from v2", "dona rollout rollback web --to v1"},
				{"accept", "Accept", "dona rollout accept web --difference 'failure:POST /@here'"},
			},
		},
	}
}

// A chatMessage has what Mattermost shows, which is the text and the attachments, and what Slack shows,
// which is the blocks and the attachments.
type chatMessage struct {
	Text        string
	Blocks      json.RawMessage
	Attachments json.RawMessage
}

func chatMessageOf(t *testing.T, e *event) (m chatMessage) {
	body, err := slackMessage(e)
	must(t, err)
	must(t, json.Unmarshal(body, &m))
	return m
}

func TestMattermostAndSlackShowTheSummaryOnce(t *testing.T) {
	m := chatMessageOf(t, brokenSave())
	want := "web: POST /@\u200bhere fails on v2 ⚠️\n\n" +
		"- POST /@\u200bhere: v2: 9 of 9 requests failed; v1: no result\n\n" +
		"v2 serves everyone.\n\n" +
		"Go back to v1 from v2:\n```\ndona rollout rollback web --to v1\n```\n\n" +
		"<https://dodona.example/ui/|Open in Dodona>"
	if m.Text != want {
		t.Errorf("got\n%s\nwant\n%s", m.Text, want)
	}
	if strings.Count(string(m.Blocks)+string(m.Attachments), "9 of 9") != 1 {
		t.Errorf("Slack shows %s and %s", m.Blocks, m.Attachments)
	}
}

func TestNoticeWithFailingUsersIsNotMereInformation(t *testing.T) {
	e := brokenSave()
	e.Release.Level = "notice"
	if m := chatMessageOf(t, e); strings.Contains(m.Text+string(m.Blocks), levelSymbols["notice"]) {
		t.Errorf("got %s", m.Text)
	}
}

func TestTemplateGetsTheSummary(t *testing.T) {
	r := &receiver{format: "text", events: defaultTypes}
	must(t, r.setTemplate(`{{.Title}}{{with .Release}}|{{.Level}} {{.UsersFailing}}|{{.Evidence}}|{{.Details}}{{range .Actions}}|{{.Command}}{{end}}{{end}}`))
	e := brokenSave()
	body, err := r.body(e, nil)
	must(t, err)
	want := "web: POST /@\u200bhere fails on v2|warning true|[{POST /@\u200bhere v2: 9 of 9 requests failed v1: no result}]|[＜!channel>]|dona rollout rollback web --to v1"
	if string(body) != want || e.Release.Headline != brokenSave().Release.Headline {
		t.Errorf("got %q, want %q and an unchanged event", body, want)
	}
}

func TestTemplateThatFailsOnTheReleaseStillDelivers(t *testing.T) {
	inWorld(t, func(w *world) {
		n, _ := w.host("a", false)
		must(w.T, n.o.Config.receivers[1].setTemplate(`{"summary": "{{with .Release}}{{.Severity}}{{end}}{{.Summary}}"}`))
		must(w.T, w.store.Update(w.Context(), store.Hard, func(tx store.Tx) error { return n.enqueue(tx, brokenSave()) }))
		w.expect(5*time.Second, "web: rollout alarm raised,Dodona: notify alarm raised", "web: rollout alarm raised")
	})
}

func TestEverySourceOfAlarmsHasATitle(t *testing.T) {
	raises := regexp.MustCompile(`(?:[aA]larms\.(?:Poll(?:Texts)?|Raise|RaiseFor)\(|Alarm(?:Key)? += )"([a-z_-]+)[/"]`)
	host, found := os.DirFS(".."), 0
	must(t, fs.WalkDir(host, ".", func(path string, entry fs.DirEntry, err error) error {
		if entry.Name() == "node_modules" {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		code, err := fs.ReadFile(host, path)
		for _, match := range raises.FindAllSubmatch(code, -1) {
			found++
			if alarmTitles[string(match[1])] == "" {
				t.Errorf("%s raises alarms of the source %s, which has no title", path, match[1])
			}
		}
		return err
	}))
	if found < 20 {
		t.Errorf("found only %d sources in the code", found)
	}
}

func TestTitleHasNoInternalName(t *testing.T) {
	for _, source := range []string{"last_resort", "of_a_newer_host"} {
		for _, change := range []string{"raised", "resolved"} {
			e := (&Notifier{}).alarmEvent(change, "key", &statev1.AnnouncedAlarm{Source: source, Service: "web", Text: "service web: v1 serves"})
			m := chatMessageOf(t, e)
			isShown := strings.HasPrefix(m.Text, "web: ") && strings.Contains(m.Text, "v1 serves") && strings.Contains(m.Text, "has ended") == (change == "resolved")
			if !isShown || strings.Contains(m.Text+string(m.Blocks), source) || e.Summary != "web: "+source+" alarm "+change {
				t.Errorf("the summary %q is shown as %q and %s", e.Summary, m.Text, m.Blocks)
			}
		}
	}
}

func TestOutageAlarmAlwaysHasItsLevel(t *testing.T) {
	outage := &statev1.AnnouncedAlarm{Source: outageSource, Service: "shop", Text: "service shop: almost all requests fail"}
	rolledBack := &donav1.RolloutStatus{Summary: &donav1.ReleaseSummary{Level: donav1.ReleaseSummary_LEVEL_FAILED, Headline: "v2 was rolled back"}}
	for name, c := range map[string]struct {
		status    *donav1.RolloutStatus
		incidents []summary.Incident
	}{
		"without a rollout":  {},
		"beside an incident": {incidents: []summary.Incident{{Service: "shop"}}},
		"after a rollback":   {status: rolledBack},
	} {
		r := (&Notifier{Releases: &releases{status: c.status}}).raisedEvent(nil, "key", outage, c.incidents).Release
		isUrgent := r != nil && r.Level == "failed" && r.UsersFailing
		if !isUrgent || r.Headline != "almost all requests fail" {
			t.Errorf("%s: got %+v", name, r)
		}
	}
}

func TestMarkdownTextStaysText(t *testing.T) {
	for text, want := range map[string]string{
		"GET /pkg/__init__.html": `GET /pkg/\_\_init\_\_.html`,
		"max_error of my_app":    "max_error of my_app",
		"`a` *b* ~~c~~":          "\\`a\\` \\*b\\* \\~\\~c\\~\\~",
	} {
		if got := markdownText(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
