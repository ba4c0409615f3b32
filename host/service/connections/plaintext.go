package connections

import (
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	plaintextAllowed   = donav1.CallerList_PLAINTEXT_ALLOWED
	plaintextForbidden = donav1.CallerList_PLAINTEXT_FORBIDDEN
)

// ForbidsPlaintext reports whether a service requires mTLS.
func ForbidsPlaintext(record *statev1.Connections) bool {
	return record.GetPlaintext().GetState() == plaintextForbidden
}

// PortsAcceptPlaintext reports whether a service's mTLS ports admit callers without a certificate.
func PortsAcceptPlaintext(record *statev1.Connections) bool {
	return record.GetPlaintext().GetState() == plaintextAllowed && !ClosesPorts(record)
}

// ClosesPorts reports whether a service's mTLS ports refuse plaintext, while its other endpoints may serve it.
func ClosesPorts(record *statev1.Connections) bool {
	return record.GetPlaintext().GetPorts() == statev1.PlaintextRule_PORTS_CLOSED && !record.Plaintext.ByAdmin
}

// PlaintextSetting returns whether an admin has allowed or forbidden plaintext, or nil if none has.
func PlaintextSetting(tx store.ReadTx, service string) (*bool, error) {
	record, err := Load(tx, service)
	if err != nil || !record.Plaintext.GetByAdmin() {
		return nil, err
	}
	return new(!ForbidsPlaintext(record)), nil
}

// decidePlaintext sets the rule when a service's first endpoint with mTLS becomes eligible.
func (c Editor) decidePlaintext(record *statev1.Connections, served bool) error {
	if served {
		rule := &statev1.PlaintextRule{State: plaintextAllowed, Ports: statev1.PlaintextRule_PORTS_CLOSED}
		return c.putPlaintext(record, rule, c.manager.host, "it is moving to mTLS")
	}
	return c.putPlaintext(record, &statev1.PlaintextRule{State: plaintextForbidden}, c.manager.host, "its first endpoint has mTLS")
}

func (c Editor) setPlaintext(actor string, allowed bool) error {
	record, err := c.loadOrReplace()
	rule := &statev1.PlaintextRule{State: plaintextForbidden, ByAdmin: true}
	if allowed {
		rule.State = plaintextAllowed
	}
	if err != nil || proto.Equal(record.Plaintext, rule) {
		return err
	}
	if !allowed && !ForbidsPlaintext(record) {
		if err := c.requireMTLS(); err != nil {
			return err
		}
	}
	return c.putPlaintext(record, rule, actor, "")
}

func (c Editor) putPlaintext(record *statev1.Connections, rule *statev1.PlaintextRule, actor, reason string) error {
	record.Plaintext = rule
	if err := c.save(record); err != nil {
		return err
	}
	forbidden := ForbidsPlaintext(record)
	if err := c.markEndpoints(forbidden); err != nil {
		return err
	}
	detail := map[string]string{"allowed": strconv.FormatBool(!forbidden), "reason": reason}
	if ClosesPorts(record) {
		detail["ports"] = "closed"
	}
	return c.manager.audit.Append(c.tx, c.service, audit.Entry{Kind: "plaintext.set", Actor: actor, Detail: detail})
}

// AwaitsReview reports whether the previous release has opened a service's mTLS ports without an admin.
func AwaitsReview(record *statev1.Connections) bool {
	rule := record.GetPlaintext()
	return rule.GetState() == plaintextAllowed && !rule.ByAdmin && rule.Ports == statev1.PlaintextRule_PORTS_UNSPECIFIED
}

// ReviewPorts closes such ports, unless they have had a plaintext caller in the last day.
func (c Editor) ReviewPorts() error {
	record, err := c.load()
	if err != nil || !AwaitsReview(record) {
		return err
	}
	callers, err := loadPlaintextCallers(c.tx, c.service)
	if err != nil {
		return err
	}
	rule, reason := proto.CloneOf(record.Plaintext), "upgrade: it had no plaintext caller in the last day"
	rule.Ports = statev1.PlaintextRule_PORTS_CLOSED
	if len(callers.SeenMs) > 0 {
		rule.Ports, reason = statev1.PlaintextRule_PORTS_KEPT, "upgrade: it had a plaintext caller in the last day"
	}
	return c.putPlaintext(record, rule, c.manager.host, reason)
}

// markEndpoints copies the rule into the endpoints' records, for the head's counts, by which rollouts
// and rollbacks tell whether a variant can serve. Snapshots apply the rule themselves.
func (c Editor) markEndpoints(forbidden bool) error {
	endpoints, err := c.manager.services.Endpoints(c.tx, c.service)
	if err != nil {
		return err
	}
	for _, from := range endpoints {
		lacks := forbidden && !from.Endpoint.Mtls && !from.Endpoint.Worker
		if from.LacksMtls == lacks {
			continue
		}
		to := proto.CloneOf(from)
		to.LacksMtls = lacks
		if err := c.manager.services.ReplaceEndpoint(c.tx, c.service, from, to); err != nil {
			return err
		}
	}
	return nil
}

// requireMTLS rejects forbidding plaintext while that would take an endpoint out of service.
func (c Editor) requireMTLS() error {
	ids, err := c.manager.services.PlaintextInUse(c.tx, c.service)
	if err != nil || len(ids) == 0 {
		return corruption.Ignore(err) // this setting is how a corrupt rule is replaced
	}
	return &refusal.Error{Kind: refusal.Precondition, Field: "plaintext", Text: "cannot be forbidden while endpoints without mTLS have traffic: " +
		stored.Abridge(ids) + "; release a version that has mTLS first, or stop them"}
}
