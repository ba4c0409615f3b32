package service

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	plaintextAllowed   = donav1.CallerList_PLAINTEXT_ALLOWED
	plaintextForbidden = donav1.CallerList_PLAINTEXT_FORBIDDEN
)

func forbidsPlaintext(record *statev1.Connections) bool {
	return record.GetPlaintext().GetState() == plaintextForbidden
}

func plaintextRule(allowed, byAdmin bool) *statev1.PlaintextRule {
	if allowed {
		return &statev1.PlaintextRule{State: plaintextAllowed, ByAdmin: byAdmin}
	}
	return &statev1.PlaintextRule{State: plaintextForbidden, ByAdmin: byAdmin}
}

// hasServed reports whether a service has ever had an eligible endpoint. Earlier releases do not
// maintain never_served, so any endpoint of theirs counts.
func hasServed(head *statev1.ServiceHead) bool {
	return head.LastEndpointMs != 0 && !head.NeverServed || len(liveVariants(head)) > 0
}

// lacksMTLS reports whether the service's rule keeps all traffic from an endpoint.
func (s *Snapshot) lacksMTLS(e *donav1.Endpoint) bool {
	return forbidsPlaintext(s.connections) && !e.GetMtls()
}

// PlaintextSetting returns whether an admin has allowed or forbidden plaintext, or nil if none has.
func (p *Plane) PlaintextSetting(tx store.ReadTx, service string) (*bool, error) {
	record, err := loadConnections(tx, service)
	if err != nil || !record.Plaintext.GetByAdmin() {
		return nil, err
	}
	return new(!forbidsPlaintext(record)), nil
}

// decidePlaintext sets the rule when a service's first endpoint with mTLS becomes eligible.
func (c connectionEditor) decidePlaintext(record *statev1.Connections, served bool) error {
	reason := "its first endpoint has mTLS"
	if served {
		reason = "it has served plaintext"
	}
	return c.putPlaintext(record, plaintextRule(served, false), c.plane.host, reason)
}

func (c connectionEditor) setPlaintext(actor string, allowed bool) error {
	record, err := c.loadOrReplace()
	rule := plaintextRule(allowed, true)
	if err != nil || proto.Equal(record.Plaintext, rule) {
		return err
	}
	if !allowed && !forbidsPlaintext(record) {
		if err := c.requireMTLS(); err != nil {
			return err
		}
	}
	return c.putPlaintext(record, rule, actor, "")
}

func (c connectionEditor) putPlaintext(record *statev1.Connections, rule *statev1.PlaintextRule, actor, reason string) error {
	record.Plaintext = rule
	if err := c.save(record); err != nil {
		return err
	}
	forbidden := forbidsPlaintext(record)
	if err := c.markEndpoints(forbidden); err != nil {
		return err
	}
	detail := map[string]string{"allowed": strconv.FormatBool(!forbidden), "reason": reason}
	return c.plane.audit.Append(c.tx, c.service, audit.Entry{Kind: "plaintext.set", Actor: actor, Detail: detail})
}

// markEndpoints copies the rule into the endpoints' records, for the head's counts, by which rollouts
// and rollbacks tell whether a variant can serve. Snapshots apply the rule themselves.
func (c connectionEditor) markEndpoints(forbidden bool) error {
	endpoints, err := c.plane.endpointStates(c.tx, c.service)
	if err != nil {
		return err
	}
	for _, e := range endpoints {
		from, lacks := e.message, forbidden && !e.message.Endpoint.Mtls
		if from.LacksMtls == lacks {
			continue
		}
		to := proto.CloneOf(from)
		to.LacksMtls = lacks
		if err := store.Save(c.tx, endpointKey(c.service, e.id), to); err != nil {
			return err
		}
		if err := c.plane.touch(c.tx, c.service, endpointChange(from, to)); err != nil {
			return err
		}
	}
	return nil
}

// requireMTLS rejects forbidding plaintext while that would take an endpoint out of service.
func (c connectionEditor) requireMTLS() error {
	s, err := c.plane.Build(c.tx, c.service, nil)
	if err != nil { // this setting is how a corrupt rule is replaced
		return corruption.Ignore(err)
	}
	ids := s.plaintextInUse()
	for _, view := range s.views {
		ids = append(ids, view.plaintextInUse()...)
	}
	if len(ids) == 0 {
		return nil
	}
	slices.Sort(ids)
	return &refusal.Error{Kind: refusal.Precondition, Field: "plaintext", Text: "cannot be forbidden while endpoints without mTLS have traffic: " +
		abridge(slices.Compact(ids)) + "; release a version that has mTLS first, or stop them"}
}

// plaintextInUse lists the endpoints without mTLS that have traffic in one view, or get it back
// when they are healthy again.
func (s *Snapshot) plaintextInUse() (ids []string) {
	c := cmp.Or(s.watched, s).Config
	candidates := slices.Clone(c.Endpoints)
	serving := servingVariants(s.Config)
	for _, spare := range c.LastResort.GetEndpoints() {
		// A silent endpoint is usually dead, and matters only if its variant has no other.
		if spare.Cause != donav1.LastResortEndpoint_CAUSE_SILENT || len(serving) == 0 {
			candidates = append(candidates, spare.Endpoint)
		}
	}
	variants := variantsWithTraffic(c)
	for _, e := range candidates {
		hasTraffic := len(c.Weights) == 0 || slices.Contains(variants, e.Variant)
		usable := e.LbWeight > 0 && !slices.Contains(c.QuarantinedVariants, e.Variant)
		if hasTraffic && usable && !e.Mtls {
			ids = append(ids, e.Id)
		}
	}
	return ids
}

// variantsWithTraffic lists those that a weight or a flag selects, and both of a running rollout.
func variantsWithTraffic(c *donav1.ConfigSnapshot) []string {
	variants := map[string]bool{}
	for _, w := range c.Weights {
		if w.Weight+w.BasisPoints > 0 || c.Weights[0].UnderAnalysis {
			variants[w.Variant] = true
		}
	}
	for _, f := range c.Flags {
		if !flagrule.Routes(f) {
			continue
		}
		for _, variant := range flagrule.Selects(f) {
			variants[variant] = true
		}
	}
	return slices.Collect(maps.Keys(variants))
}
