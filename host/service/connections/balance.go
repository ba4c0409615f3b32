package connections

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A TCP service is balanced only by an admin's request that names a strategy while it is a TCP service.
// The strategy in its policy proves nothing: it may be a deployer's, or meant for HTTP.
//
// A balanced service keeps its stored primaries. They apply again when the balancing ends, which
// returns the writes to where they were if it was a mistake.

// noStrategy in a request removes the strategy.
const noStrategy = "default"

// SetStrategy starts or ends the balancing of a TCP service. strategy is that of a request, and may be empty.
func (c Editor) SetStrategy(actor, strategy string, admin bool) error {
	if strategy == "" {
		return nil
	}
	record, err := c.load()
	if err != nil || record.Tcp == nil {
		return corruption.Ignore(err)
	}
	rule, before := record.Tcp, proto.CloneOf(record.Tcp)
	balanced := strategy != noStrategy
	switch {
	case !admin && balanced == rule.Balanced:
		return nil
	case !admin:
		return refusal.New(refusal.Denied, "%s is a TCP service; setting or removing its strategy changes which endpoints get its writes, and requires the admin role", c.service)
	case balanced:
		if err := c.balance(rule); err != nil {
			return err
		}
	default:
		rule.Balanced, rule.BalancesReplicas = false, false
	}
	if proto.Equal(before, rule) {
		return nil
	}
	if err := c.save(record); err != nil {
		return err
	}
	entry := audit.Entry{Kind: "policy.set", Actor: actor, Detail: map[string]string{"changed": "balanced", "strategy": strategy}}
	if err := c.manager.audit.Append(c.tx, c.service, entry); err != nil {
		return err
	}
	return c.SettlePrimaries()
}

// balance makes rule balanced over the kind of endpoints that the service has.
func (c Editor) balance(rule *statev1.TcpRule) error {
	endpoints, err := c.manager.services.Endpoints(c.tx, c.service)
	if err != nil {
		return err
	}
	var replicas, primaries []string
	for _, e := range endpoints {
		if e.Replica {
			replicas = append(replicas, e.Endpoint.Id)
		} else {
			primaries = append(primaries, e.Endpoint.Id)
		}
	}
	if !rule.Balanced && len(rule.Primaries) > 0 { // it may be absent, or a promoted replica
		primaries = allPrimaries(rule)
	}
	switch {
	case rule.ByProbe:
		return strategyError("cannot be set while the primary of %s follows its probe; first run dona policy set %[1]s --primary-by-probe=false", c.service)
	case len(replicas) > 0 && len(primaries) > 0:
		return strategyError("would spread the writes of %s over its primary (%s) and its replicas (%s); to balance reads, register the replicas as another service",
			c.service, stored.Abridge(primaries), stored.Abridge(replicas))
	case len(endpoints) > 0:
		rule.BalancesReplicas = len(replicas) > 0
	}
	rule.Balanced = true
	return nil
}

func strategyError(format string, args ...any) error {
	return &refusal.Error{Kind: refusal.Precondition, Field: "strategy", Text: fmt.Sprintf(format, args...)}
}

// IsBalancedOver reports whether a service spreads its connections over the endpoints of a kind. The
// kind is fixed, so that neither a new endpoint nor the loss of all others sends writes to a replica.
func IsBalancedOver(rule *statev1.TcpRule, replica bool) bool {
	return rule.GetBalanced() && rule.BalancesReplicas == replica
}

// MayBalanceTo reports whether the group of a balanced service may use the endpoints in a region.
func (g Group) MayBalanceTo(region string) bool {
	boundary := g.callers.foreignBoundary(region)
	if boundary == "" {
		return g.callers.reaches(region)
	}
	primary, found := g.callers.recorded(g.rule)
	return found && mayEnter(g.rule) && g.callers.foreignBoundary(primary.region) == boundary
}

// BalanceProblem explains why the group of a balanced service gets none of some eligible endpoints, or
// returns "" if no command would change that.
func (g Group) BalanceProblem(service string, eligible []*donav1.Endpoint) string {
	at := slices.IndexFunc(eligible, func(e *donav1.Endpoint) bool { return g.callers.reaches(e.Region) })
	if at < 0 {
		return ""
	}
	return fmt.Sprintf("%s get no connection, because every endpoint is inside a boundary; to let them use those in %s, run %s",
		g.callers, g.callers.foreignBoundary(eligible[at].Region), g.callers.grantCommand(service, eligible[at].Id))
}

// OtherKindWarning explains why some endpoints of a balanced service get no connections.
func OtherKindWarning(service string, rule *statev1.TcpRule, ids []string) string {
	served, waiting := "without", "with"
	if rule.BalancesReplicas {
		served, waiting = waiting, served
	}
	return fmt.Sprintf("%s is balanced over its endpoints %s --replica, so those %s it get no connections: %s; register them as another service, or have an admin run dona policy set %[1]s --strategy default",
		service, served, waiting, stored.Abridge(ids))
}

// UnusedStrategyWarning is for a TCP service that has a strategy, but is not balanced.
func UnusedStrategyWarning(service, strategy string) string {
	return fmt.Sprintf("the strategy %s has no effect, because no admin has set it since %s became a TCP service; if its endpoints are equal, run dona policy set %[2]s --strategy %[1]s, and otherwise --strategy default",
		strategy, service)
}
