package join

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
)

const (
	// rejoinWait keeps a flapping proxy, or two replicas that disagree, from churning the Service.
	rejoinWait = 10 * time.Second
	// Proxies that get no request within unusedWait may be unreachable for the Service's callers.
	// They leave, and try again after unusedPause.
	unusedWait  = time.Minute
	unusedPause = 4 * time.Minute
	// idleWait is how long they get no request before that is reported.
	idleWait = 20 * time.Second

	unusedProblem = "the proxies got no request for a minute and left the Service for four; check that it has traffic, " +
		"that callers open new connections, and that no NetworkPolicy blocks them"
)

// membership is what one replica remembers about the proxies of a service during a canary.
type membership struct {
	namespace, service string

	lastSeen     map[string]time.Time // by slice name: when it existed, or its creation was attempted
	joinedSince  time.Time            // zero while no proxy has joined
	used         bool                 // a proxy has had a request
	pausedUntil  time.Time
	writeProblem string
}

// decide returns the slices to create and to delete.
func (m *membership) decide(target Target, proxies []proxy, existing []*discoveryv1.EndpointSlice, now time.Time) (add, remove []*discoveryv1.EndpointSlice, status Status) {
	if len(target.Services) == 0 {
		*m = membership{namespace: m.namespace, service: m.service}
		return nil, existing, status
	}
	if m.lastSeen == nil {
		m.lastSeen = map[string]time.Time{}
	}
	wanted, problem := m.wantedSlices(target, proxies)
	if m.unused(target, proxies, len(existing) > 0, now) {
		wanted, m.joinedSince, m.pausedUntil = nil, time.Time{}, now.Add(unusedPause)
	}
	joined := map[string]bool{}
	for _, s := range existing {
		if m.lastSeen[s.Name] = now; wanted[s.Name] == nil {
			remove = append(remove, s)
		} else {
			joined[s.Annotations[proxyKey]] = true
		}
	}
	if now.Before(m.pausedUntil) {
		wanted, problem = nil, unusedProblem
	}
	for name, s := range wanted {
		if target.Running && now.Sub(m.lastSeen[name]) >= rejoinWait {
			add, m.lastSeen[name] = append(add, s), now
		}
	}
	joinedLongEnough := !m.joinedSince.IsZero() && now.Sub(m.joinedSince) >= idleWait
	status.Idle = !m.used && (joinedLongEnough || !m.pausedUntil.IsZero())
	if status.Joined = len(joined); status.Joined == 0 {
		status.Problem = cmp.Or(problem, m.writeProblem)
	}
	return add, remove, status
}

// wantedSlices returns the slices by name or, if there are none, the reason.
func (m *membership) wantedSlices(target Target, proxies []proxy) (wanted map[string]*discoveryv1.EndpointSlice, problem string) {
	wanted = map[string]*discoveryv1.EndpointSlice{}
	for _, service := range target.Services {
		ports, err := joinablePorts(service)
		if err != nil {
			problem = cmp.Or(problem, fmt.Sprintf("the proxies cannot join Service %s: %v", service.Name, err))
			continue
		}
		for _, p := range proxies {
			if p.Problem != "" {
				problem = cmp.Or(problem, fmt.Sprintf("proxy %s cannot join the Service: %s", p.pod.Name, p.Problem))
				continue
			}
			s := newSlice(m.service, service, ports, p)
			wanted[s.Name] = s
		}
	}
	if len(wanted) > 0 || !target.Running {
		return wanted, ""
	}
	return nil, cmp.Or(problem, "no proxy pod is ready to join the Service")
}

func (m *membership) unused(target Target, proxies []proxy, joined bool, now time.Time) bool {
	if !joined {
		m.joinedSince = time.Time{}
		return false
	}
	m.joinedSince = cmp.Or(m.joinedSince, now)
	m.used = m.used || slices.ContainsFunc(proxies, func(p proxy) bool { return p.Used })
	wait := unusedWait
	if !target.Running { // the replica that adds the proxies must notice first, or it would add them again
		wait += rejoinWait
	}
	return !m.used && now.Sub(m.joinedSince) >= wait
}
