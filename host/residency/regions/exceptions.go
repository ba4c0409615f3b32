package regions

import (
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// exceptionsIndex lists the services whose policy has cross_boundary.
const exceptionsIndex = "cross-boundary"

// PolicyKey is the record that has a service's exception. Package service writes it.
func PolicyKey(service string) string { return "svc/" + service + "/policy" }

// ListException adds a service to [Exceptions], or removes it. Call it before the policy is saved
// or deleted, so that an exception that ends is remembered.
func ListException(tx store.Tx, service string, granted bool) error {
	if granted {
		return tx.IndexPut(exceptionsIndex, service, 0)
	}
	if err := rememberException(tx, service); err != nil {
		return err
	}
	return tx.IndexDelete(exceptionsIndex, service)
}

func rememberException(tx store.Tx, service string) error {
	var policy statev1.Policy
	if err := corruption.LoadOrEmpty(tx, PolicyKey(service), &policy); err != nil || !policy.Policy.GetCrossBoundary() {
		return err
	}
	ended := &statev1.PastException{Service: service, GrantedMs: policy.ExceptionMs, EndedMs: tx.Now().UnixMilli(), EndedVersion: tx.Revision()}
	return editHistory(tx, func(h *statev1.RuleHistory) { h.Exceptions = append(h.Exceptions, ended) })
}

// Exceptions returns the services that are exempt from boundaries, sorted.
func Exceptions(tx store.ReadTx) (services []string, err error) {
	entries, err := tx.Scan(exceptionsIndex, 0, 0, 0)
	for _, e := range entries {
		services = append(services, e.Member)
	}
	return services, err
}

// A grant is the time in which a service had an exception.
type grant struct {
	residency.Span
	endedVersion uint64 // snapshots with a lower version may have it; 0 while it lasts
	startUnknown bool   // only the policy says that it has ended; FromMS is 0
}

func grantOf(past *statev1.PastException) grant {
	return grant{Span: residency.Span{FromMS: past.GrantedMs, ToMS: past.EndedMs}, endedVersion: past.EndedVersion}
}

// grants returns a service's exceptions, oldest first. policy may be nil.
func (h *history) grants(service string, policy *statev1.Policy) (grants []grant) {
	changedMS := policy.GetExceptionMs()
	remembered := false
	for _, past := range h.exceptions[service] {
		grants = append(grants, grantOf(past))
		remembered = past.EndedMs >= changedMS
	}
	switch {
	case policy.GetPolicy().GetCrossBoundary():
		return append(grants, grant{Span: residency.Span{FromMS: changedMS, ToMS: forever}})
	case changedMS != 0 && !remembered:
		return append(grants, grant{Span: residency.Span{ToMS: changedMS}, endedVersion: policy.RuleAfterVersion + 1, startUnknown: true})
	}
	return grants
}
