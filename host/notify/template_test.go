package notify

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

// awkwardText is markup in JSON, forms, templates and chat services.
const awkwardText = `", "x": "\ & to=all+1% {{.ID}} <!channel> @everyone [ok](https://x.example) é`

// asSent is awkwardText after a receiver has decoded the body.
const asSent = `", "x": "\ & to=all+1% {{.ID}} ＜!channel> @` + "\u200beveryone [ok]\u200b(https:\u200b//x.example) é"

func loadReceiver(t *testing.T, text string) *receiver {
	t.Helper()
	c, err := Load(tempFile(t, text))
	must(t, err)
	c.receivers[0].client.Timeout = time.Minute
	return c.receivers[0]
}

// request is what a loopback receiver got.
type request struct {
	http.Header
	body []byte
}

// listen returns the URL of a loopback receiver, and a function that sends an event to it.
func listen(t *testing.T) (address string, send func(*receiver, event) request) {
	got := make(chan request, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		got <- request{r.Header, body}
	}))
	t.Cleanup(server.Close)
	return server.URL, func(r *receiver, e event) request {
		body, err := r.body(&e, nil)
		must(t, err)
		must(t, r.post(t.Context(), &e, body))
		return <-got
	}
}

func TestGuideExamples(t *testing.T) {
	address, send := listen(t)
	for _, name := range []string{"TEAMS_WEBHOOK_URL", "DISCORD_WEBHOOK_URL", "ZULIP_URL"} {
		t.Setenv(name, address)
	}
	t.Setenv("ZULIP_AUTHORIZATION", "Basic Ym90OmtleQ==")
	guide, err := os.ReadFile("../../docs/operations/monitoring.md")
	must(t, err)
	examples := regexp.MustCompile("(?s)```yaml\n(receivers:.*?)```").FindAllStringSubmatch(string(guide), -1)
	readers := map[string]func(*testing.T, request) (text, link string){"teams": readTeams, "discord": readDiscord, "zulip": readZulip}
	if len(examples) != len(readers) {
		t.Fatalf("the guide has %d examples, want %d", len(examples), len(readers))
	}
	for _, example := range examples {
		r := loadReceiver(t, example[1])
		for _, eventType := range r.events {
			for _, link := range []string{"", "https://dodona.example/ui/#/services/web/flags/segment:staff"} {
				e := sampleEvent(eventType, "")
				e.Cluster, e.URL, e.Summary, e.Reason = "eu", link, "web: changed", clip(awkwardText+strings.Repeat("@", 4096))
				e.Title = e.Summary
				text, gotLink := readers[r.name](t, send(r, e))
				if !strings.HasPrefix(text, "[eu] ") || !strings.Contains(text, e.Summary) || !strings.Contains(text, asSent) || gotLink != link {
					t.Errorf("%s got %s as %.200q with the link %q", r.name, eventType, text, gotLink)
				}
			}
		}
	}
}

func (r request) decode(t *testing.T, into any) {
	decoder := json.NewDecoder(strings.NewReader(string(r.body)))
	decoder.DisallowUnknownFields()
	must(t, decoder.Decode(into))
	if got := r.Get("Content-Type"); got != "application/json" {
		t.Errorf("Content-Type: %s", got)
	}
}

func readTeams(t *testing.T, r request) (text, link string) {
	var m struct {
		Type        string
		Attachments [1]struct {
			ContentType string
			Content     struct {
				Type, Version string
				Actions       []struct{ Type, Title, URL string }
				Body          []struct {
					Type    string
					Inlines [1]struct{ Type, Text, Weight string }
				}
			}
		}
	}
	r.decode(t, &m)
	card := m.Attachments[0].Content
	valid := m.Type == "message" && m.Attachments[0].ContentType == "application/vnd.microsoft.card.adaptive" && card.Type == "AdaptiveCard" && len(r.body) < 28_000
	for _, block := range card.Body { // a TextRun has no Markdown
		text, valid = text+block.Inlines[0].Text, valid && block.Type == "RichTextBlock" && block.Inlines[0].Type == "TextRun"
	}
	for _, action := range card.Actions {
		link, valid = action.URL, valid && action.Type == "Action.OpenUrl" && action.URL != ""
	}
	if !valid {
		t.Errorf("invalid Teams message: %s", r.body)
	}
	return text, link
}

func readDiscord(t *testing.T, r request) (text, link string) {
	var m struct {
		Mentions struct{ Parse []string } `json:"allowed_mentions"`
		Embeds   [1]struct {
			Title, Description, URL string
			Footer                  struct{ Text string }
		}
	}
	r.decode(t, &m)
	embed := m.Embeds[0]
	if m.Mentions.Parse == nil || len(m.Mentions.Parse) > 0 || utf8.RuneCountInString(embed.Title) > 256 || utf8.RuneCountInString(embed.Description) > 4096 {
		t.Errorf("invalid Discord message: %s", r.body)
	}
	return embed.Title + embed.Description, embed.URL
}

func readZulip(t *testing.T, r request) (text, link string) {
	form, err := url.ParseQuery(string(r.body))
	must(t, err)
	if r.Get("Content-Type") != "application/x-www-form-urlencoded" || r.Get("Authorization") != "Basic Ym90OmtleQ==" ||
		len(form) != 4 || form.Get("type") != "stream" || len(form["to"]) != 1 || form.Get("topic") == "" {
		t.Errorf("invalid Zulip message: %v %s", r.Header, r.body)
	}
	content := form.Get("content")
	return content, content[strings.LastIndex(content, "\n")+1:]
}

func TestEverythingPrintedIsEscaped(t *testing.T) {
	for _, action := range []string{
		`{{.Reason}}`, `{{printf "%s" .Reason}}`, `{{.Reason | print}}`, `{{$r := .Reason}}{{$r}}`, `{{$r := 1}}{{$r = .Reason}}{{$r}}`,
		`{{if .ID}}{{.Reason}}{{end}}`, `{{if not .ID}}{{else if .ID}}{{.Reason}}{{end}}`, `{{with .Reason}}{{.}}{{end}}`,
		`{{range 1}}{{$.Reason}}{{end}}`, `{{range 0}}{{else}}{{.Reason}}{{end}}`, `{{block "b" .}}{{.Reason}}{{end}}`,
	} {
		for _, c := range []struct{ format, template, want string }{
			{"json", `["%s"]`, `["` + strings.NewReplacer(`"`, `\"`, `\`, `\\`, "&", `\u0026`, ">", `\u003e`).Replace(asSent) + `"]`},
			{"form", "a=%s\n", "a=" + url.QueryEscape(asSent)},
			{"text", "a %s", "a " + asSent},
		} {
			r := loadReceiver(t, fmt.Sprintf(`receivers: [{name: a, url: "http://127.0.0.1", format: %s, template: %q}]`, c.format, fmt.Sprintf(c.template, action)))
			if got, err := r.render(event{ID: "id", Reason: awkwardText}); err != nil || string(got) != c.want {
				t.Errorf("%s in %s: %s, %v; want %s", action, c.format, got, err, c.want)
			}
		}
	}
}

func TestHeadersAndSignatureOfATemplate(t *testing.T) {
	address, send := listen(t)
	token := tempFile(t, "Bearer SECRET1\r\n")
	r := loadReceiver(t, fmt.Sprintf(`receivers: [{name: a, url: %q, format: text, template: "{{.Summary}}", signing_key: %s,
  headers: {authorization: {file: %q}, X-Priority: 5, User-Agent: ours}}]`, address, testKey, token))
	verifier, err := standardwebhooks.NewWebhook(testKey)
	must(t, err)
	for _, want := range []string{"Bearer SECRET1", "Bearer SECRET2"} {
		got := send(r, event{ID: "id", Summary: "one\ntwo"})
		must(t, verifier.VerifyIgnoringTimestamp(got.body, got.Header))
		if string(got.body) != "one two" || got.Get("Authorization") != want || got.Get("X-Priority") != "5" || got.Get("User-Agent") != "ours" {
			t.Errorf("got %q with %v", got.body, got.Header)
		}
		must(t, os.WriteFile(token, []byte("Bearer SECRET2"), 0o600))
	}
	must(t, os.WriteFile(token, []byte("SECRET\r\nX-Other: SECRET"), 0o600))
	if got := fmt.Sprint(r.post(t.Context(), &event{}, nil)); !strings.Contains(got, "header Authorization: expected one line") || strings.Contains(got, "SECRET") {
		t.Errorf("a header with two lines: %s", got)
	}
}

func TestInvalidTemplatesAndHeaders(t *testing.T) {
	for keys, want := range map[string]string{
		`template: '{{.Summary'`:                                           "unclosed action",
		`template: '"{{.Headline}}"'`:                                      "can't evaluate field Headline",
		`template: '{"a": {{.Summary}}}'`:                                  "put text in quotes",
		`template: '"{{.Rollout.Canary}}"'`:                                "fails for alarm.raised, which lacks a field",
		`template: '[1, {{if .URL}}2{{end}}]'`:                             "not JSON",
		`template: '"{{.Flag.Key}}"', events: [flag.change, rollout.step]`: "fails for rollout.step",
		`template: '"{{escape .Summary}}"'`:                                "not defined",
		`template: '{{define "a"}}{{end}}'`:                                "empty",
		`template: ''`:                                                     "empty",
		`template: null`:                                                   "empty",
		`template: 'a=5%', format: form`:                                   "invalid URL escape",
		`format: text`:                                                     "requires a template",
		`format: slack, headers: {A: "SECRET\r\nB: SECRET"}`:               "one line",
		`format: slack, headers: {A: "Bearer\u00a0SECRET"}`:                "no-break spaces",
		`format: slack, headers: {A: }`:                                    "headers.A",
		`format: slack, headers: {A: {env: DONA_TEST_UNSET}}`:              "is not set",
		`format: slack, headers: {"A B": SECRET}`:                          "not a valid header name",
		`format: slack, headers: {A: SECRET, a: SECRET}`:                   "twice",
		`format: slack, headers: {webhook-signature: SECRET}`:              "reserved",
		`format: slack, headers: {CONTENT-TYPE: SECRET}`:                   "reserved",
		`format: slack, headers: {Host: SECRET}`:                           "reserved",
		`format: slack, headers: ["A: SECRET"]`:                            "mapping",
	} {
		_, err := Load(tempFile(t, `receivers: [{name: a, url: "http://127.0.0.1", `+keys+`}]`))
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "SECRET") {
			t.Errorf("%s: %s; want %q and no secret", keys, got, want)
		}
		t.Log(err)
	}
}

func TestTemplateFailureDropsOneEvent(t *testing.T) {
	inWorld(t, func(w *world) {
		n, _ := w.host("a", false)
		must(w.T, n.o.Config.receivers[1].setTemplate(`{"summary": "{{if eq .Service "web1"}}{{.Flag.Key}}{{end}}{{.Summary}}"}`))
		w.rollBack(n, "web1", "web2")
		w.expect(5*time.Second, "web1,web2,Dodona: notify alarm raised", "web2")
		w.expect(2*time.Hour, "Dodona: notify alarm resolved", "")
	})
}

func TestSlackShowsTheCluster(t *testing.T) {
	body, err := slackMessage(&event{Cluster: "<eu>", Summary: "web: changed"})
	must(t, err)
	if got := strings.Count(string(body), `"[\u0026lt;eu\u0026gt;] web: changed"`); got != 2 {
		t.Errorf("want the label in the preview and in the message: %s", body)
	}
}
