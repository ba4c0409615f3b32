package service

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/snapshot/watchers"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A deleted service keeps an empty head, its tombstone, for a day. Without a head there
// would be no newer version, and clients would keep their last snapshot. Hosts of the
// first release see a tombstone as a service that is due for collection.
const tombstoneIndex = "services/deleted" // by time of deletion

// tombstone is false again once any host gives the service an endpoint or a setting.
func tombstone(head *statev1.ServiceHead) bool {
	return head.DeletedMs != 0 && !head.Configured && head.LastEndpointMs == 0
}

// CheckDelete returns NotFound, or Precondition if the service has endpoints, a residency, sharing or
// plaintext rule, or an ingress rule whose requests would go to another service. Unless admin is set,
// it returns Denied for a service with settings that only admins may change.
func (p *Plane) CheckDelete(tx store.ReadTx, service string, admin bool) error {
	var head statev1.ServiceHead
	switch version, err := stored.Load(tx, headKey(service), &head); {
	case err != nil:
		return err
	case version == 0 || tombstone(&head):
		return refusal.New(refusal.NotFound, "service %s not found", service)
	case head.Endpoints > 0:
		return refusal.New(refusal.Precondition, "service %s still has registered endpoints (%d); stop them first", service, head.Endpoints)
	}
	if err := checkSilentUnused(tx, service); err != nil {
		return err
	}
	policy, err := p.Policy(tx, service)
	if err != nil {
		return err
	}
	access, err := sharing.Load(tx, service)
	if err != nil {
		return err
	}
	ingress, err := tx.Scan(ingressIndex(service), 0, 0, 1)
	if err != nil {
		return err
	}
	connection, err := connections.Load(tx, service)
	if err != nil {
		return err
	}
	forbidden := connections.ForbidsPlaintext(connection) && connection.Plaintext.ByAdmin
	adminPolicy := policy.Residency != nil || policy.AuditPerBatch || policy.CrossBoundary
	adminRules := access.ByAdmin() || len(ingress) > 0
	if !admin && forbidden {
		return refusal.New(refusal.Denied, "an admin has forbidden plaintext for service %s; deleting it requires the admin role", service)
	}
	if !admin && (adminPolicy || adminRules) {
		return refusal.New(refusal.Denied, "service %s has residency, audit, ingress or sharing rules; deleting it requires the admin role", service)
	}
	// An instance that restarts creates the service again, and would then serve without these rules.
	switch {
	case policy.Residency != nil:
		return refusal.New(refusal.Precondition, "service %s has a residency rule; remove it first with dona policy set %[1]s --clear-residency", service)
	case access.ByAdmin():
		return refusal.New(refusal.Precondition, "service %s has a sharing rule; remove it first with dona share clear %[1]s", service)
	case forbidden:
		return refusal.New(refusal.Precondition, "an admin has forbidden plaintext for service %s; undo that first with dona policy set %[1]s --plaintext=true", service)
	case len(ingress) == 0:
		return nil
	}
	groups, err := p.AllIngresses(tx)
	if err != nil {
		return err
	}
	return checkNoBroaderRule(groups, service)
}

// checkSilentUnused counts a silent endpoint as running if it has served a request lately, because
// callers may be using it as a last resort.
func checkSilentUnused(tx store.ReadTx, service string) error {
	state, err := lastresort.Load(tx, service)
	for _, s := range state.Silent {
		if s.ServedMs > s.SinceMs && tx.Now().Sub(time.UnixMilli(s.ServedMs)) < lastresort.InUseFor {
			return refusal.New(refusal.Precondition, "callers still use endpoint %s of service %s, although it has lost contact with the hosts; stop it first, and wait a minute", s.Endpoint.GetId(), service)
		}
	}
	return err
}

// Delete replaces this package's records of a service with a tombstone. The caller runs
// CheckDelete and writes the audit entry in the same transaction.
func (p *Plane) Delete(tx store.Tx, service string) error {
	if err := flags.Purge(tx, service); err != nil {
		return err
	}
	if _, err := store.PurgeIndex(tx, ingressIndex(service), IngressPrefix, 0); err != nil {
		return err
	}
	if err := p.endException(tx, service); err != nil {
		return err
	}
	if err := deleteSettings(tx, service); err != nil {
		return err
	}
	now := tx.Now().UnixMilli()
	if err := tx.IndexPut(tombstoneIndex, service, uint64(now)); err != nil {
		return err
	}
	return store.Save(tx, headKey(service), &statev1.ServiceHead{Service: service, CreatedMs: now, DeletedMs: now})
}

// deleteSettings removes the single records of a service, except its head.
func deleteSettings(tx store.Tx, service string) error {
	if _, err := dropSilent(tx, service, func(*statev1.SilentEndpoint) bool { return true }); err != nil {
		return err
	}
	for _, key := range []func(string) string{urgentKey, removedKey, weightsKey, quarantineKey, policyKey, planKey, planningKey, zonesKey, crashesKey, lastresort.Key, sharing.Key, connections.Key, connections.ProbeNoticeKey, connections.PlaintextCallersKey, templateKey, variantsKey, pages.Key, records.AppErrorsKey} {
		if err := tx.Delete(key(service)); err != nil {
			return err
		}
	}
	if err := cmp.Or(tx.IndexDelete(pendingVariantsIndex, service), callerhealth.Delete(tx, service), watchers.Delete(tx, service)); err != nil {
		return err
	}
	return tx.IndexDelete(probedIndex, service)
}

// reclaimTombstone collects the oldest tombstone early, to make room for a new service.
func (p *Plane) reclaimTombstone(tx store.Tx) (reclaimed bool, err error) {
	entries, err := tx.Scan(tombstoneIndex, 0, store.MaxScore, limits.Services)
	if err != nil {
		return false, err
	}
	for _, e := range entries {
		if reclaimed, err = p.collect(tx, e.Member); reclaimed || corruption.Ignore(err) != nil {
			return reclaimed, err
		}
		if err := tx.IndexDelete(tombstoneIndex, e.Member); err != nil {
			return false, err
		}
	}
	return false, nil
}

// emptyCellTTL is how long reports are accepted for a variant after its last endpoint
// stops serving. It covers draining and late reports.
const emptyCellTTL = time.Hour

// dropStaleCells keeps a head from growing with every variant and region it has seen.
func dropStaleCells(head *statev1.ServiceHead, nowMS int64) {
	head.Cells = slices.DeleteFunc(head.Cells, func(c *statev1.Cell) bool {
		if c.Live > 0 {
			c.EmptySinceMs = 0
			return false
		}
		if c.EmptySinceMs == 0 {
			c.EmptySinceMs = nowMS
		}
		return nowMS-c.EmptySinceMs > emptyCellTTL.Milliseconds()
	})
}
