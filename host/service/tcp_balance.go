package service

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

type adminKey struct{}

// WithAdmin tells [Plane.SetPolicy] whether its caller has the admin role. By default, it does not.
func WithAdmin(ctx context.Context, admin bool) context.Context {
	return context.WithValue(ctx, adminKey{}, admin)
}

func isAdmin(ctx context.Context) bool {
	admin, _ := ctx.Value(adminKey{}).(bool)
	return admin
}

// keepBalanced reduces one view of a balanced TCP service to the endpoints that its callers may use. Its
// last resort has the silent ones, but no unhealthy ones beside a healthy one, since a session would stay there.
func keepBalanced(tx store.ReadTx, s *Snapshot) error {
	c, rule := s.Config, s.connections.Tcp
	record, err := policyRecord(tx, c.Service)
	if err != nil {
		return err
	}
	state, err := lastresort.Load(tx, c.Service)
	if err != nil {
		return err
	}
	group, found := connections.GroupIn(s.regions, record.Policy, rule, s.Boundary())
	usable := func(e *donav1.Endpoint, replica bool) bool {
		return found && connections.IsBalancedOver(rule, replica) && group.MayBalanceTo(e.GetRegion())
	}
	s.endpoints = slices.DeleteFunc(slices.Clone(s.endpoints), func(e *item[*donav1.Endpoint]) bool { return !usable(e.message, e.replica) })
	c.Endpoints = messages(s.endpoints)
	if record.Policy.LastResortDisabled {
		return nil
	}
	silent := slices.DeleteFunc(state.Silent, func(e *statev1.SilentEndpoint) bool { return !usable(e.Endpoint, e.Replica) })
	spare := slices.DeleteFunc(s.lastResortEndpoints(silent), func(e *donav1.LastResortEndpoint) bool {
		at, registered := findEndpoint(s.stored, e.Endpoint.Id)
		if !registered {
			return false
		}
		// If no endpoint passes the probe, the fault may be the hosts'.
		onlyEjected := len(s.endpoints) == 0 && s.stored[at].ejected
		return !onlyEjected || !usable(e.Endpoint, s.stored[at].replica)
	})
	if len(spare) > 0 || plan.MayExclude(c.Plan) { // even an empty last resort permits what the plan excludes
		c.LastResort = &donav1.LastResort{Endpoints: spare}
	}
	return nil
}

// addTCPStatus adds the replicas, the balancing and the warnings about them to a TCP service's status.
func (s *Snapshot) addTCPStatus(reply *donav1.StatusReply) {
	status, rule, service := reply.Connections, s.connections.Tcp, s.Config.Service
	if rule == nil {
		return
	}
	for _, e := range s.stored {
		if e.replica {
			status.Replicas = append(status.Replicas, e.id)
		}
	}
	warn := func(warning string) {
		if warning != "" {
			reply.Warnings = append(reply.Warnings, warning)
		}
	}
	outside, hasOutside := connections.GroupIn(s.regions, reply.Policy, rule, "")
	if hasOutside {
		warn(outside.KeptWarning(service))
	}
	if !rule.Balanced {
		if strategy := reply.Policy.GetStrategy(); strategy != "" {
			warn(connections.UnusedStrategyWarning(service, strategy))
		}
		return
	}
	status.Balanced, status.WaitingEndpoints = true, nil
	var eligible []*donav1.Endpoint
	for _, e := range s.listed {
		if connections.IsBalancedOver(rule, e.replica) {
			eligible = append(eligible, e.message)
		} else {
			status.WaitingEndpoints = append(status.WaitingEndpoints, e.id)
		}
	}
	if len(status.WaitingEndpoints) > 0 {
		warn(connections.OtherKindWarning(service, rule, status.WaitingEndpoints))
	}
	if hasOutside && len(s.endpoints) == 0 {
		warn(outside.BalanceProblem(service, eligible))
	}
}
