package sharing

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// CheckConsumers validates one list of a request.
func CheckConsumers(field string, consumers []string) error {
	if n := len(consumers); n > limits.ConsumersPerService {
		return refusal.Field(field, "has %d names: the limit is %d", n, limits.ConsumersPerService)
	}
	for i, c := range consumers {
		at := fmt.Sprintf("%s[%d]", field, i)
		if err := refusal.Check(at, person.CheckOr(c, limits.Service)); err != nil && c != Everyone {
			return err
		}
		if slices.Contains(consumers[:i], c) {
			return refusal.Field(at, "%s is listed twice", limits.Quote(c))
		}
	}
	return nil
}

// CheckChange validates a request, whatever the rule is.
func CheckChange(req *donav1.ChangeConsumersRequest) error {
	err := cmp.Or(refusal.Check("service", limits.Service(req.Service)), CheckConsumers("add", req.Add), CheckConsumers("remove", req.Remove))
	if err != nil {
		return err
	}
	if len(req.Add)+len(req.Remove) == 0 {
		return refusal.Field("add", "is empty, and so is remove: list service names, or * for all")
	}
	for _, c := range req.Remove {
		if slices.Contains(req.Add, c) {
			return refusal.Field("remove", "has %s, which add has too", limits.Quote(c))
		}
	}
	return nil
}

// Changed returns the record after a valid request. inUse says that the service may have callers,
// which a first rule would cut off.
func (a Access) Changed(req *donav1.ChangeConsumersRequest, inUse bool) (*statev1.SharedState, error) {
	addsOnlyPeople := len(req.Remove) == 0 && !slices.ContainsFunc(req.Add, func(c string) bool { return !person.Is(c) })
	if a.Rule == nil && inUse && addsOnlyPeople {
		return nil, refusal.New(refusal.Precondition,
			"%s has no sharing rule, so every service may call it; to keep that and admit a person, run dona share set %[1]s --consumer '*,%[2]s'", a.Service, strings.Join(req.Add, ","))
	}
	if a.Rule == nil && (inUse || len(req.Remove) > 0) {
		return nil, refusal.New(refusal.Precondition,
			"%s has no sharing rule, so every service may call it; to admit only some, list all of them with dona share set %[1]s --consumer A,B", a.Service)
	}
	consumers := slices.DeleteFunc(slices.Clone(a.Rule.GetConsumers()), func(c string) bool { return slices.Contains(req.Remove, c) })
	for _, c := range req.Add {
		if !slices.Contains(consumers, c) {
			consumers = append(consumers, c)
		}
	}
	if n := len(consumers); n > limits.ConsumersPerService {
		return nil, refusal.Field("add", "would give the rule %d names: the limit is %d", n, limits.ConsumersPerService)
	}
	open := slices.Contains(consumers, Everyone)
	for _, c := range req.Remove {
		if err := a.checkRemoval(c, open); err != nil {
			return nil, err
		}
	}
	next := &statev1.SharedState{Shared: &donav1.SharedService{Service: a.Service, Consumers: consumers, AllowedRegions: a.Rule.GetAllowedRegions()}}
	if open && a.OpenByUpgrade() && !slices.Contains(req.Add, Everyone) { // its alarm must last
		next.Origin = a.Origin
	}
	return next, nil
}

// checkRemoval rejects a removal that would seem to exclude a caller, and does not.
func (a Access) checkRemoval(consumer string, staysOpen bool) error {
	switch {
	case a.isMember(consumer):
		return refusal.New(refusal.Precondition, "%s is a TCP service, which always admits its own endpoints", a.Service)
	case staysOpen && !person.Is(consumer):
		return refusal.New(refusal.Precondition,
			"%s is shared with '*', which would still admit %s; add the callers that it needs, and then run dona share remove %[1]s --consumer '*'", a.Service, consumer)
	case !slices.Contains(a.Rule.Consumers, consumer):
		return refusal.New(refusal.NotFound, "%s is not a consumer of %s, which is shared with %s", consumer, a.Service, Describe(a.Rule))
	}
	return nil
}

// Describe names a rule's consumers and regions, briefly.
func Describe(rule *donav1.SharedService) string {
	text := cmp.Or(stored.Abridge(rule.Consumers), "nobody")
	if len(rule.AllowedRegions) > 0 {
		text += " in " + stored.Abridge(rule.AllowedRegions)
	}
	return text
}

// Upgraded returns the rule of a TCP service that was open, given the names of its recorded callers.
// An empty name stands for a caller that has none, which only * admits.
func Upgraded(service string, callers []string) *statev1.SharedState {
	consumers := slices.Compact(slices.Sorted(slices.Values(callers)))
	consumers = slices.DeleteFunc(consumers, func(c string) bool { return limits.Service(c) != nil })
	onlyMembers := !slices.ContainsFunc(consumers, func(c string) bool { return c != service })
	switch {
	case len(consumers) >= limits.ConsumersPerService:
		consumers = []string{Everyone}
	case onlyMembers, slices.Contains(callers, ""):
		consumers = slices.Insert(consumers, 0, Everyone)
	}
	return &statev1.SharedState{Shared: &donav1.SharedService{Service: service, Consumers: consumers}, Origin: statev1.SharedState_ORIGIN_UPGRADE}
}
