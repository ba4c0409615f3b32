package summary

import (
	"slices"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// A fault that is rolled back within routeDelay needs no warning.
	routeDelay = 20 * time.Second
	// controlDelay applies while the old version has no result. It may be about to fail too, and then
	// nobody should be told to go back.
	controlDelay = time.Minute
	// errorDelay lets the route that prints an error become suspected, so that both are one incident.
	errorDelay = 2 * time.Minute
	// startDelay lets an operator who has gone back to a stopped version start it. The hold is announced anyway.
	startDelay = 2 * time.Minute
)

// An Incident is the one alarm of a service's release.
type Incident struct {
	Service string
	Release string // the ID of its newest rollout
	Summary *donav1.ReleaseSummary
	Texts   []string // of the conditions that it consists of
	Topics  []Topic  // of the summary's headline
	// Covered are topics that need no announcement of their own once the incident has had one.
	Covered []Topic
	// Lapsed is set for the result of Lapse.
	Lapsed bool

	aboutRoutes bool
}

// A Topic is a part of an incident that deserves one announcement, such as a route.
type Topic struct {
	Key   string
	Delay time.Duration // how long it must last first
	// Once means that it is not announced again if it recurs after the incident has ended.
	Once bool
}

// IncidentOf describes the alarm that has the given texts.
func IncidentOf(in Input, texts []string) Incident {
	all := in.findings()
	at := slices.IndexFunc(all, func(f *finding) bool { return len(f.topics) > 0 })
	lead := in.fromText(texts[0]) // the records may have changed since the texts were read
	if at >= 0 {
		lead = all[at]
	}
	incident := Incident{Service: in.Status.GetService(), Release: in.Rollout.GetId(), Summary: in.render(lead, all), Texts: texts, Topics: lead.topics}
	incident.aboutRoutes = lead.aboutRoutes
	if errors := in.uncaughtErrors(); errors != nil {
		incident.Covered = errors.topics
	}
	return incident
}

// Lapse turns an incident that has ended before it was announced into a notice. A route that fails half of
// the time is suspected only now and then, and would otherwise never be announced.
func (i Incident) Lapse() (_ Incident, worthANotice bool) {
	if !i.aboutRoutes {
		return i, false
	}
	s := &donav1.ReleaseSummary{Level: notice, Variant: i.Summary.Variant, Headline: "for a moment: " + i.Summary.Headline, Details: i.Summary.Details}
	s.Evidence = slices.Clone(i.Summary.Evidence)
	i.Summary = fit(s, []string{"That has ended within a minute, and Dodona keeps watching"})
	i.Topics, i.Covered, i.Lapsed = []Topic{topic(notice, 0, "lapsed", i.Topics[0].Key)}, nil, true
	return i, true
}

// CountUrgent counts the incidents that call for an operator. One without a summary may.
func CountUrgent(incidents []Incident) (n int) {
	for _, incident := range incidents {
		if incident.Summary.GetLevel() != notice {
			n++
		}
	}
	return n
}

// Text returns the alarm as one line.
func (i Incident) Text() string { return "service " + i.Service + ": " + strings.Join(i.Texts, "; ") }

func topic(level donav1.ReleaseSummary_Level, delay time.Duration, names ...string) Topic {
	return Topic{Key: level.String() + "\n" + strings.Join(names, "\n"), Delay: delay, Once: level == notice}
}
