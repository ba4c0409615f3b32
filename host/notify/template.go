package notify

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"text/template"
	"text/template/parse"
)

// formats are the encodings of a request body.
var formats = map[string]struct {
	contentType string
	escape      func(...any) string // encodes a value that a template prints
}{
	"json":  {"application/json", escapeJSON},
	"slack": {"application/json", escapeJSON},
	"form":  {"application/x-www-form-urlencoded", template.URLQueryEscaper},
	"text":  {"text/plain; charset=utf-8", fmt.Sprint},
}

// escapeJSON returns the content of a JSON string, without its quotes.
func escapeJSON(values ...any) string {
	quoted, _ := json.Marshal(fmt.Sprint(values...)) // cannot fail for a string
	return string(quoted[1 : len(quoted)-1])
}

// disarm breaks the mentions and links of chat services with a look-alike or a zero-width
// space. Each service has its own escapes, and the host cannot know which one applies.
var disarm = strings.NewReplacer("<", "\uff1c", "@", "@\u200b", "](", "]\u200b(", "://", ":\u200b//", "\r", " ", "\n", " ")

// body returns the request body for an event, given its stored JSON payload.
func (r *receiver) body(e *event, payload []byte) ([]byte, error) {
	switch {
	case r.template != nil:
		return r.render(*e)
	case r.format == "slack":
		return slackMessage(e)
	}
	return payload, nil
}

func (r *receiver) render(e event) ([]byte, error) {
	e.setTitle()
	e.Summary, e.Reason, e.Actor = disarm.Replace(e.Summary), disarm.Replace(e.Reason), disarm.Replace(e.Actor)
	e.Title, e.Release = disarm.Replace(e.Title), e.Release.disarmed()
	var out bytes.Buffer
	err := r.template.Execute(&out, e)
	body := bytes.TrimSpace(out.Bytes())
	switch {
	case err != nil:
	case len(body) == 0:
		err = errors.New("the body is empty; use events to select events")
	case r.format == "form":
		_, err = url.ParseQuery(string(body))
	case r.format != "text":
		if err = json.Unmarshal(body, new(any)); err != nil {
			err = fmt.Errorf(`the body is not JSON (put text in quotes, as in "{{.Summary}}"): %w`, err)
		}
	}
	return body, err
}

// setTemplate parses a template and tries it on every type of event that r receives, with
// and without the optional fields. That excludes the release; see sender.body.
func (r *receiver) setTemplate(text string) (err error) {
	if r.template, err = template.New("body").Parse(text); err != nil {
		return fmt.Errorf("is invalid: %w", err)
	}
	r.template.Funcs(template.FuncMap{"escape": formats[r.format].escape}) // after parsing, so that authors cannot escape twice
	for _, t := range r.template.Templates() {
		escapeActions(t.Root)
	}
	for _, eventType := range r.events {
		for _, optional := range []string{"text", ""} {
			if _, err := r.render(sampleEvent(eventType, optional)); err != nil && strings.Contains(err.Error(), "nil pointer") {
				return fmt.Errorf("fails for %s, which lacks a field; guard it with {{with .Rollout}}, {{with .Release}} or {{with .Flag}}, or list other events: %w", eventType, err)
			} else if err != nil {
				return fmt.Errorf("fails for %s: %w", eventType, err)
			}
		}
	}
	return nil
}

// escapeActions appends the escape function to every pipeline that prints, as html/template does.
func escapeActions(list *parse.ListNode) {
	if list == nil {
		return
	}
	for _, node := range list.Nodes {
		var branch parse.BranchNode
		switch n := node.(type) {
		case *parse.ActionNode:
			if len(n.Pipe.Decl) == 0 {
				n.Pipe.Cmds = append(n.Pipe.Cmds, &parse.CommandNode{NodeType: parse.NodeCommand, Args: []parse.Node{parse.NewIdentifier("escape")}})
			}
		case *parse.IfNode:
			branch = n.BranchNode
		case *parse.WithNode:
			branch = n.BranchNode
		case *parse.RangeNode:
			branch = n.BranchNode
		}
		escapeActions(branch.List)
		escapeActions(branch.ElseList)
	}
}

func sampleEvent(eventType, optional string) event {
	const text = "text"
	e := event{ID: text, Type: eventType, Cluster: optional, Service: text, Summary: text, Reason: optional, Actor: text, URL: optional}
	switch subject, _, _ := strings.Cut(eventType, "."); subject {
	case "rollout":
		e.Rollout = &rolloutInfo{ID: text, Canary: text, Stable: text, Step: 1, Steps: 1}
	case "flag":
		e.Flag = &flagInfo{Key: text, Action: "update", Disabled: optional != "", SwitchedOff: optional != "", More: len(optional)}
	default:
		e.Service, e.Source, e.AlarmID = optional, text, text
	}
	return e
}
