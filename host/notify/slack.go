package notify

import (
	"cmp"
	"encoding/json"
	"regexp"
	"strings"
	"time"
)

type slackObject = map[string]any

// maxSlackCommand is in bytes. A longer command is left to the console, because a part of it would not work.
const maxSlackCommand = 2000

var (
	slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
	levelSymbols = map[string]string{"ok": "✅", "notice": "ℹ️", "warning": "⚠️", "failed": "🛑"}
)

func slackPlain(text string) slackObject {
	return slackObject{"type": "plain_text", "text": slackEscaper.Replace(text), "emoji": false}
}

func slackSection(text string) slackObject {
	return slackObject{"type": "section", "text": slackPlain(text)}
}

// slackMessage formats an event for an incoming webhook. Only the console link is markup,
// so that a reason cannot mention a channel or disguise a link.
func slackMessage(e *event) ([]byte, error) {
	e.setTitle()
	title, symbol := e.Title, ""
	if e.Cluster != "" {
		title = "[" + e.Cluster + "] " + title
	}
	var blocks []slackObject
	var paragraphs []string // the same in Markdown
	addText := func(text string) {
		blocks, paragraphs = []slackObject{slackSection(text)}, []string{markdownText(text)}
	}
	switch r := e.Release; {
	case r != nil && e.Type == typeResolved:
		addText(clip("Now: " + r.Headline + ". " + r.Now))
	case r != nil:
		symbol, blocks, paragraphs = r.symbol(), releaseBlocks(r), releaseParagraphs(r)
	case strings.TrimSpace(e.Reason) != "":
		addText(e.Reason)
	}
	footer := e.Timestamp.Format(time.RFC3339) + " · " + e.Actor + " · " + e.ID
	if e.Release != nil && e.Source == "" && !headlineIsTheRollback(e) { // it may be about something more urgent
		footer = e.Summary + " · " + footer
		paragraphs = append(paragraphs, markdownText(e.Summary))
	}
	context := []slackObject{slackPlain(footer)}
	if e.URL != "" {
		link := "<" + slackEscaper.Replace(e.URL) + "|Open in Dodona>"
		context = append(context, slackObject{"type": "mrkdwn", "text": link})
		paragraphs = append(paragraphs, link)
	}
	// Slack shows the blocks, and uses the text only for notifications. Mattermost shows only the text.
	// That starts with the service, for keyword alerts.
	blocks = append([]slackObject{slackSection(strings.TrimSpace(symbol + " " + title))}, blocks...)
	paragraphs = append([]string{strings.TrimSpace(markdownText(title) + " " + symbol)}, paragraphs...)
	return json.Marshal(slackObject{
		"text": strings.Join(paragraphs, "\n\n"), "mrkdwn": false, "unfurl_links": false,
		"blocks": append(blocks, slackObject{"type": "context", "elements": context}),
	})
}

// symbol is never that of mere information while users are failing.
func (r *releaseInfo) symbol() string {
	if r.UsersFailing && r.Level == "notice" {
		return levelSymbols["warning"]
	}
	return levelSymbols[r.Level]
}

// markup matches what Markdown would interpret within a line. An underscore inside a word is no markup.
var markup = regexp.MustCompile("[*~`\\\\]|\\b_+|_+\\b")

func markdownText(text string) string {
	return markup.ReplaceAllStringFunc(inert(text), func(marks string) string {
		return `\` + strings.Join(strings.Split(marks, ""), `\`)
	})
}

// inert also disarms a text, because Mattermost finds mentions and links in any message.
func inert(text string) string { return disarm.Replace(slackEscaper.Replace(text)) }

// releaseParagraphs omits a command that would not work once it is inert.
func releaseParagraphs(r *releaseInfo) (paragraphs []string) {
	for _, e := range r.Evidence {
		paragraphs = append(paragraphs, "- "+markdownText(strings.TrimSuffix(e.Label+": "+e.Text+"; "+e.OldText, "; ")))
	}
	if r.Now != "" {
		paragraphs = append(paragraphs, markdownText(r.Now))
	}
	for _, a := range r.Actions {
		if len(a.Command) <= maxSlackCommand && inert(a.Command) == a.Command {
			paragraphs = append(paragraphs, markdownText(a.Label)+":\n```\n"+a.Command+"\n```")
		}
	}
	return paragraphs
}

// headlineIsTheRollback means that the event's own summary would add only the canary's last share,
// which readers mistake for the current traffic.
func headlineIsTheRollback(e *event) bool {
	return e.Type == typeRollback && e.Release.Level == "failed" && e.Release.Variant == e.Rollout.Canary
}

// releaseBlocks uses rich text, whose text elements Slack shows as they are.
func releaseBlocks(r *releaseInfo) []slackObject {
	text := func(value string) slackObject { return slackObject{"type": "text", "text": value} }
	bold := func(value string) slackObject {
		return slackObject{"type": "text", "text": value, "style": slackObject{"bold": true}}
	}
	var parts []slackObject
	add := func(kind string, elements ...slackObject) {
		parts = append(parts, slackObject{"type": kind, "elements": elements})
	}
	for _, e := range r.Evidence {
		add("rich_text_section", bold(e.Label), text(strings.TrimRight("\n"+cmp.Or(e.Text, "-")+"\n"+e.OldText, "\n")))
	}
	if r.Now != "" {
		add("rich_text_section", text(r.Now))
	}
	for _, a := range r.Actions {
		if len(a.Command) <= maxSlackCommand {
			add("rich_text_section", bold(a.Label))
			add("rich_text_preformatted", text(a.Command))
		}
	}
	if len(parts) == 0 {
		return nil
	}
	return []slackObject{{"type": "rich_text", "elements": parts}}
}
