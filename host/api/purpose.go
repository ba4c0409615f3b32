package api

import (
	"slices"

	"github.com/dodona-project/dodona/host/api/admission"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// purposes lists the methods whose purpose does not follow from their roles.
var purposes = map[string]admission.Purpose{
	donav1.EndpointSync_SyncEndpoints_FullMethodName:       admission.Traffic,
	donav1.EndpointSync_ListSyncedEndpoints_FullMethodName: admission.Traffic,
	donav1.Callers_ReportDeletedPods_FullMethodName:        admission.Traffic,
	controlplanev1.PoolAdmin_Extract_FullMethodName:        admission.Traffic,

	donav1.HostAdmin_BackupStore_FullMethodName:       admission.Read,
	donav1.HostAdmin_CheckStore_FullMethodName:        admission.Read,
	donav1.HostAdmin_ReadAuditFile_FullMethodName:     admission.Read,
	donav1.HostAdmin_TailPluginLogs_FullMethodName:    admission.Read,
	donav1.HostAdmin_ListTokens_FullMethodName:        admission.Read,
	donav1.HostAdmin_ListIdentities_FullMethodName:    admission.Read,
	donav1.Callers_ListMissingPods_FullMethodName:     admission.Read,
	donav1.Access_ListApiTokens_FullMethodName:        admission.Read,
	donav1.Evaluations_EvaluateChecks_FullMethodName:  admission.Read,
	donav1.Flags_PasteIntoRule_FullMethodName:         admission.Read,
	controlplanev1.PoolAdmin_GetConfig_FullMethodName: admission.Read,
}

// purposeOf classifies a method for the check of a client's version. Workloads, gateways and
// checkers carry traffic, and a viewer can only read.
func purposeOf(method string, r Rule) admission.Purpose {
	if purpose, listed := purposes[method]; listed {
		return purpose
	}
	allows := func(roles ...Role) bool {
		return slices.ContainsFunc(r.Roles, func(role Role) bool { return slices.Contains(roles, role) })
	}
	switch {
	case allows(Workload, Worker, Checker):
		return admission.Traffic
	case allows(Viewer, Anyone):
		return admission.Read
	}
	return admission.Change
}
