package summary

import (
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file describes the checks that continue after a promotion.

func (in *Input) checks(kind statev1.Concern_Kind, shared bool) []*statev1.Concern {
	return in.concerns(func(c *statev1.Concern) bool { return c.Kind == kind && c.Shared == shared })
}

func (in *Input) breachedChecks() *finding {
	checks := in.checks(statev1.Concern_KIND_CHECK_BREACHED, false)
	if len(checks) == 0 {
		return nil
	}
	first := checks[0]
	f := &finding{level: warning, variant: first.Variant, attention: true, secondary: true, now: []string{in.serving()}}
	f.headline = first.Variant + " fails " + checkNamed(first.Subject) + andOthers(len(checks), "check")
	f.past = checkNamed(first.Subject) + " failed"
	for _, c := range checks {
		f.evidence = append(f.evidence, &evidence{Label: c.Subject, Text: c.Variant + ": " + c.Detail, OldText: c.Control + ": not measured"})
		f.topics = append(f.topics, topic(warning, 0, c.Variant, "breach", c.Subject))
	}
	if first.Obstacle != "" {
		f.now = append(f.now, "Dodona will not roll back, because "+first.Obstacle)
	}
	in.offerWayBack(f, first.Predecessor)
	if first.Difference != "" {
		f.actions = append(f.actions, in.accept("Accept as intended", first.Variant, first.Difference))
	}
	f.actions = append(f.actions, in.report(first.Variant))
	return f
}

func (in *Input) checksWithoutData() *finding {
	checks := in.checks(statev1.Concern_KIND_CHECK_WITHOUT_DATA, false)
	if len(checks) == 0 {
		return nil
	}
	first := checks[0]
	f := &finding{level: warning, variant: first.Variant, attention: true, secondary: true, actions: []*action{in.report(first.Variant)}}
	f.headline = first.Variant + " has no result from " + checkNamed(first.Subject) + andOthers(len(checks), "check")
	for _, c := range checks {
		f.evidence = append(f.evidence, &evidence{Label: c.Subject, Text: c.Detail})
		f.topics = append(f.topics, topic(warning, 0, c.Variant, "no data", c.Subject))
	}
	f.now = []string{in.serving(), "Repair the check or its data source, because it cannot find a fault like this"}
	return f
}

// sharedBreach describes a check that has caused a rollback, and breaches on the restored variant too.
func (in *Input) sharedBreach() *finding {
	checks := in.checks(statev1.Concern_KIND_CHECK_BREACHED, true)
	if len(checks) == 0 {
		return nil
	}
	c := checks[0]
	return &finding{
		level: notice, variant: c.Variant, headline: "both versions fail " + checkNamed(c.Subject), secondary: true,
		evidence: []*evidence{{Label: c.Subject, Text: c.Variant + " fails it too: " + c.Detail}},
		now:      []string{in.serving(), "The cause is probably not " + c.Control + ", so check what both versions depend on"},
		actions:  []*action{in.tryAgain(c.Control)},
		topics:   []Topic{topic(notice, 0, c.Variant, "breach", c.Subject)},
	}
}
