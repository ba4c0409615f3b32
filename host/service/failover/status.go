package failover

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// alarmDelayMs keeps a planned switchover from raising an alarm.
const alarmDelayMs = 5_000

// problem explains why the probe selects no primary in an election, or returns "".
func (e evidence) problem(election connections.Election) string {
	passing, primary := e.passing(election), election.Primary
	where := ""
	if election.Boundary != "" {
		where = " in boundary " + election.Boundary
	}
	command := "dona policy set " + e.service + " --primary "
	switch {
	case len(passing) > 1:
		return fmt.Sprintf("several endpoints%s pass the probe (%s), so the primary does not move; stop or demote the wrong one, or choose with %sENDPOINT",
			where, stored.Abridge(passing), command)
	case len(passing) == 0 && !e.isRegistered(primary): // a primary that is down or silent has its own alarm
		return ""
	case len(passing) == 0:
		return fmt.Sprintf("no endpoint%s passes the probe, so the primary stays %s (%s); repair it, or promote a replica in the database",
			where, primary, e.reason(primary))
	case passing[0] == primary:
		return ""
	case e.withheld(passing[0]):
		return fmt.Sprintf("only %s passes the probe%s, but nobody was seen to promote it, so it may have stale data; repair the primary, or run %s%[1]s",
			passing[0], where, command)
	}
	return fmt.Sprintf("only %s passes the probe%s, but it cannot become the primary; %s%[1]s shows why", passing[0], where, command)
}

func (e evidence) reason(id string) string {
	if _, present := e.target(id); !present {
		return "it is not running"
	}
	return cmp.Or(e.record.Endpoints[id].Reason, "it has not been checked")
}

// problems returns those of all elections, however recent.
func (e evidence) problems(elections []connections.Election) (all []string) {
	if !e.follows() {
		return []string{fmt.Sprintf("the primary does not move, because the probe is not the one that was verified; set the probe again, together with dona policy set %s --primary-by-probe", e.service)}
	}
	for _, election := range elections {
		if problem := e.problem(election); problem != "" {
			all = append(all, problem)
		}
	}
	return all
}

// lastingProblems returns the problems that an operator must know of.
func (e evidence) lastingProblems(elections []connections.Election) []string {
	if since := e.record.TroubledMs; since == 0 || e.nowMs-since < alarmDelayMs {
		return nil
	}
	return e.problems(elections)
}

// AddStatus completes the status of a service, which has its connections.
func (c *Controller) AddStatus(tx store.ReadTx, service string, reply *donav1.StatusReply) error {
	if !reply.GetConnections().GetTcp() {
		return nil
	}
	s, err := c.load(tx, service)
	if err != nil {
		return err
	}
	if hint := s.portHint(); hint != "" {
		reply.Warnings = append(reply.Warnings, hint)
	}
	if !s.rule.GetByProbe() {
		return nil
	}
	e, evidenceErr := s.evidence(tx)
	elections, err := c.Connections.Elections(tx, service, s.rule)
	if err := cmp.Or(evidenceErr, err); err != nil {
		return err
	}
	reply.Policy.PrimaryByProbe = true
	reply.Warnings = append(reply.Warnings, e.lastingProblems(elections)...)
	for _, t := range s.targets {
		check := &donav1.PrimaryCheck{EndpointId: t.ID, Passes: e.passes(t.ID), Reason: e.reason(t.ID)}
		reply.Connections.PrimaryChecks = append(reply.Connections.PrimaryChecks, check)
	}
	slices.SortFunc(reply.Connections.PrimaryChecks, func(a, b *donav1.PrimaryCheck) int { return cmp.Compare(a.EndpointId, b.EndpointId) })
	return nil
}

// portHint explains a probe that gets an mTLS port instead of the database, or returns "".
func (s *scene) portHint() string {
	tunnels := slices.ContainsFunc(s.targets, func(t healthcheck.Target) bool { return t.Tunnel })
	otherwiseServed := s.how.Probe == "" || s.how.Forwards || s.how.NamesPort()
	if !tunnels || otherwiseServed {
		return ""
	}
	flags := "--probe " + s.how.Probe
	if s.how.Config != nil {
		flags += " --probe-config CONFIG"
	}
	return fmt.Sprintf("the probe reaches only dona's mTLS port, because no admin has set it; to check the application, have an admin run dona policy set %s %s", s.service, flags)
}
