package notify

import (
	"fmt"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// releaseInfo is a ReleaseSummary in the style of the payload.
type releaseInfo struct {
	Level        string         `json:"level"`
	UsersFailing bool           `json:"users_failing"`
	Variant      string         `json:"variant,omitempty"`
	Headline     string         `json:"headline"`
	Evidence     []evidenceInfo `json:"evidence,omitempty"`
	Now          string         `json:"now,omitempty"`
	Actions      []actionInfo   `json:"actions,omitempty"`
	Details      []string       `json:"details,omitempty"`
}

type evidenceInfo struct {
	Label   string `json:"label"`
	Text    string `json:"text"`
	OldText string `json:"old_text,omitempty"`
}

type actionInfo struct {
	Kind    string `json:"kind"`
	Label   string `json:"label"`
	Command string `json:"command"`
}

// releaseOf accepts nil.
func releaseOf(s *donav1.ReleaseSummary) *releaseInfo {
	if s == nil {
		return nil
	}
	name := func(value fmt.Stringer, prefix string) string {
		return strings.ToLower(strings.TrimPrefix(value.String(), prefix))
	}
	r := &releaseInfo{
		Level: name(s.Level, "LEVEL_"), UsersFailing: s.UsersFailing, Variant: s.Variant, Headline: s.Headline, Now: s.Now, Details: s.Details,
	}
	for _, e := range s.Evidence {
		r.Evidence = append(r.Evidence, evidenceInfo{e.Label, e.Text, e.OldText})
	}
	for _, a := range s.Actions {
		r.Actions = append(r.Actions, actionInfo{name(a.Kind, "KIND_"), a.Label, a.Command})
	}
	return r
}

// disarmed returns a copy for a template. It omits a command that disarming would break, and accepts nil.
func (r *releaseInfo) disarmed() *releaseInfo {
	if r == nil {
		return nil
	}
	safe := &releaseInfo{Level: r.Level, UsersFailing: r.UsersFailing, Variant: r.Variant, Headline: disarm.Replace(r.Headline), Now: disarm.Replace(r.Now)}
	for _, e := range r.Evidence {
		safe.Evidence = append(safe.Evidence, evidenceInfo{disarm.Replace(e.Label), disarm.Replace(e.Text), disarm.Replace(e.OldText)})
	}
	for _, a := range r.Actions {
		if disarm.Replace(a.Command) == a.Command {
			safe.Actions = append(safe.Actions, actionInfo{a.Kind, disarm.Replace(a.Label), a.Command})
		}
	}
	for _, text := range r.Details {
		safe.Details = append(safe.Details, disarm.Replace(text))
	}
	return safe
}
