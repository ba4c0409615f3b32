package connections

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Callers follow a switch of the primary, but one that is cut off from the hosts cannot. The endpoints'
// mTLS ports therefore enforce it too. The former primary's port closes its sessions and confirms
// that in a heartbeat. The new one waits for this, but only briefly, since the former one may be dead.

// maxFormer limits the unfenced endpoints that are remembered.
const maxFormer = 32

// noteSwitch completes a record whose primaries may differ from the stored ones. It keeps an epoch
// that has been set already.
func (c Editor) noteSwitch(record *statev1.Connections) error {
	previous, err := c.loadOrReplace()
	if err != nil {
		return err
	}
	before, rule := previous.Tcp, record.Tcp
	if rule == nil {
		record.Handover = nil
		return nil
	}
	replaced, chosen := changedPrimaries(before, rule)
	if before.GetLost() && len(chosen) > 0 && len(replaced) == 0 {
		replaced, err = c.possiblyFormer(rule)
		if err != nil {
			return err
		}
	}
	changed := len(chosen) > 0 || len(replaced) > 0 || rule.Balanced != before.GetBalanced()
	if changed && rule.Epoch == before.GetEpoch() {
		c.beginEpoch(record)
	}
	record.Handover = previous.Handover
	if rule.Balanced {
		record.Handover = nil
	} else if len(replaced) > 0 {
		record.Handover = startHandover(previous.Handover, rule, replaced)
		return c.addSuccessors(record.Handover, before, chosen)
	}
	return nil
}

// changedPrimaries returns the endpoints that have lost callers, and those that have gained some.
func changedPrimaries(before, after *statev1.TcpRule) (replaced, chosen []primaryID) {
	regions := slices.AppendSeq(slices.Collect(maps.Keys(before.GetPrimaries())), maps.Keys(after.GetPrimaries()))
	slices.Sort(regions)
	for _, region := range regions {
		from, to := primaryFor(before, region), primaryFor(after, region)
		if from == to {
			continue
		}
		if from.id != "" && !slices.Contains(replaced, from) {
			replaced = append(replaced, from)
		}
		if to.id != "" && !slices.Contains(chosen, to) {
			chosen = append(chosen, to)
		}
	}
	return replaced, chosen
}

func primaryFor(rule *statev1.TcpRule, callerRegion string) primaryID {
	return idOf(cmp.Or(rule.GetPrimaries()[callerRegion], rule.GetPrimaries()[anyRegion]))
}

func hasPrimary(rule *statev1.TcpRule, p primaryID) bool {
	return IsPrimary(rule, &donav1.Endpoint{Id: p.id, Region: p.region})
}

// startHandover also keeps the endpoints that earlier switches have left unfenced, because a
// caller may have missed those switches too.
func startHandover(earlier *statev1.Handover, rule *statev1.TcpRule, replaced []primaryID) *statev1.Handover {
	handover := &statev1.Handover{Epoch: rule.Epoch}
	for _, former := range earlier.GetFormer() {
		p := idOf(former.Endpoint)
		if !former.Fenced && !hasPrimary(rule, p) && !slices.Contains(replaced, p) {
			former.Awaited = former.Awaited && len(earlier.Successors) > 0
			handover.Former = append(handover.Former, former)
		}
	}
	for _, p := range replaced {
		endpoint := &statev1.PrimaryEndpoint{Id: p.id, Region: p.region}
		handover.Former = append(handover.Former, &statev1.FormerPrimary{Endpoint: endpoint, Epoch: rule.Epoch, Awaited: !hasPrimary(rule, p)})
	}
	handover.Former = handover.Former[max(0, len(handover.Former)-maxFormer):]
	return handover
}

// addSuccessors lists the chosen endpoints whose ports have refused sessions so far.
func (c Editor) addSuccessors(handover *statev1.Handover, before *statev1.TcpRule, chosen []primaryID) error {
	for _, p := range chosen {
		e, err := c.manager.services.Endpoint(c.tx, c.service, p.id)
		if err := corruption.Ignore(err); err != nil {
			return err
		}
		if e.GetEnforcesPrimary() && !hasPrimary(before, p) {
			handover.Successors = append(handover.Successors, p.id)
		}
	}
	return nil
}

// Confirm records what the port of an endpoint enforces. applied is nil if it enforces nothing.
func (c Editor) Confirm(state *statev1.EndpointState, applied *donav1.PrimaryAssignment) error {
	if !state.EnforcesPrimary || applied.GetEpoch() == 0 {
		return nil
	}
	e := state.Endpoint
	if err := c.adoptReported(e.Id, applied); err != nil {
		return err
	}
	record, err := c.load()
	if err != nil || record.Handover == nil {
		return corruption.Ignore(err)
	}
	handover, before := record.Handover, proto.CloneOf(record.Handover)
	serves := false
	for _, primary := range applied.ByRegion {
		serves = serves || primary.GetId() == e.Id && primary.GetRegion() == e.Region
	}
	for _, former := range handover.Former {
		hasStopped := !serves && applied.Epoch >= former.Epoch
		if hasStopped && idOf(former.Endpoint) == endpointID(e) {
			former.Fenced, former.Awaited = true, false
		}
	}
	if serves && applied.Epoch >= handover.Epoch {
		handover.Successors = slices.DeleteFunc(handover.Successors, func(id string) bool { return id == e.Id })
	}
	if proto.Equal(before, handover) {
		return nil
	}
	return store.Save(c.tx, Key(c.service), record) // no snapshot shows this
}

// tcpRoles returns what the ports of a service enforce. Until it has a primary, none accepts a session.
func tcpRoles(record *statev1.Connections) *donav1.TcpRoles {
	primaries := &donav1.PrimaryAssignment{Epoch: record.Tcp.GetEpoch(), ByRegion: map[string]*donav1.AssignedPrimary{}}
	for region, primary := range record.Tcp.GetPrimaries() {
		primaries.ByRegion[region] = &donav1.AssignedPrimary{Id: primary.Id, Region: primary.Region}
	}
	if len(primaries.ByRegion) > 0 { // even a choice from before there were epochs outranks a withdrawn one
		primaries.Epoch = max(primaries.Epoch, 1)
	}
	roles := &donav1.TcpRoles{Primaries: primaries, Balanced: record.Tcp.GetBalanced()}
	if slices.ContainsFunc(record.Handover.GetFormer(), (*statev1.FormerPrimary).GetAwaited) {
		roles.Waiting = record.Handover.Successors
	}
	return roles
}
