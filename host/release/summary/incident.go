package summary

import (
	"cmp"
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
	// outageDelay lets the outage's routes be announced first, so that it is announced once.
	outageDelay = 2 * time.Minute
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
	// Crashing means that it includes repeated crashes.
	Crashing bool

	aboutRoutes bool
	alone       *donav1.ReleaseSummary // about the fault's own release only; nil = Summary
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
	own, inherited := in.findings(), in.predecessorFindings()
	fault, earlier := firstAlarm(own), firstAlarm(inherited)
	if in.hasReplaced() {
		earlier = nil
	}
	incident := Incident{Service: in.Status.GetService(), Release: in.Rollout.GetId(), Texts: texts}
	incident.Crashing = len(in.allConcerns(isCrashing)) > 0
	switch {
	case earlier != nil && (fault == nil || earlier.level > fault.level):
		fault, incident.alone = earlier, in.render(earlier, inherited, nil)
		incident.Summary = incident.alone
		if in.live() {
			incident.Summary = in.render(own[0], own, earlier)
			incident.Summary.Level = incident.alone.Level // a hold has an event of its own
		}
	case fault == nil: // the records may have changed since the texts were read
		fault = in.fromText(texts[0])
		incident.Summary = in.render(fault, own, nil)
	default:
		incident.Summary, incident.alone = in.render(fault, own, earlier), in.render(fault, own, nil)
	}
	incident.Topics, incident.aboutRoutes = slices.Clone(fault.topics), fault.aboutRoutes
	if alsoWorse := earlier != nil && earlier != fault && earlier.level == fault.level; alsoWorse {
		incident.Topics = append(incident.Topics, earlier.topics...)
	}
	incident.Covered = in.coveredTopics()
	if in.inOutage() { // which a notice has not announced
		outage := topic(failed, outageDelay, "outage")
		incident.Covered = append(incident.Covered, outage)
		if in.Outage == nil { // or it has an alarm of its own
			incident.Topics = append(incident.Topics, outage)
		}
	}
	return incident
}

// firstAlarm returns the first finding that raises an alarm, or nil.
func firstAlarm(all []*finding) *finding {
	if at := slices.IndexFunc(all, func(f *finding) bool { return len(f.topics) > 0 }); at >= 0 {
		return all[at]
	}
	return nil
}

// coveredTopics returns the uncaught errors of the newest release and of its predecessor.
func (in *Input) coveredTopics() (topics []Topic) {
	p := *in
	p.earlier = true
	for _, f := range applicable(in.uncaughtErrors, p.uncaughtErrors) {
		topics = append(topics, f.topics...)
	}
	return topics
}

// Headline names the incident's fault. That of Summary may start with a later release.
func (i Incident) Headline() string { return cmp.Or(i.alone, i.Summary).GetHeadline() }

// Lapse turns an incident that has ended before it was announced into a notice. A route that fails half of
// the time is suspected only now and then, and would otherwise never be announced.
func (i Incident) Lapse() (_ Incident, worthANotice bool) {
	if !i.aboutRoutes {
		return i, false
	}
	was := cmp.Or(i.alone, i.Summary)
	s := &donav1.ReleaseSummary{Level: notice, Variant: was.Variant, Headline: "for a moment: " + was.Headline, Details: was.Details}
	s.Evidence = slices.Clone(was.Evidence)
	i.Summary, i.alone = fit(s, []string{"That has ended within a minute, and Dodona keeps watching"}), nil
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
