package api

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionv1alpha "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Role determines which RPCs a caller may call. A caller's credential gives it one role;
// in dev and plaintext mode, a caller without a credential has several.
type Role string

const (
	Anyone   = Role(authz.Anyone)   // any authenticated caller
	Workload = Role(authz.Workload) // an application: svc/<service>
	Worker   = Role(authz.Worker)   // an egress worker: <environment>/worker/<id>
	Checker  = Role(authz.Checker)  // a checker outside the hosts: <environment>/checker/<id>
	Admin    = Role(authz.Admin)    // an operator: admin/<name>
	Host     = Role(authz.Host)     // another host: host/<id>
	Viewer   = Role(authz.Viewer)   // a read-only operator
	Deployer = Role(authz.Deployer) // an operator of named services

	Evaluator  = Role(authz.Evaluator)  // an OFREP client of named services
	Controller = Role(authz.Controller) // syncs endpoints from another registry: controller/<name>
	Person     = Role(authz.Person)     // calls the services that name them: person/<name>, and also admin/<name>
)

// Rule specifies the roles that may call an RPC, and the limits of their calls.
type Rule struct {
	Roles    []Role
	Object   string  // request field that must match the identity of a non-operator; the handler checks it
	MaxBytes int     // size limit of one received message
	Rate     float64 // calls per second for each identity
	Burst    int
	Cap      time.Duration // timeout of a unary call, even if the client's deadline is later; 0 = 10 s
	DevOnly  bool          // served only with --dev
	Class    Class
}

// Class is a call's priority in load shedding. The percentages are of the memory limit.
type Class int

const (
	Outcomes = Class(admission.Outcomes) // every second call is shed from 80%, and all from 90%
	Ordinary = Class(admission.Ordinary) // streams are shed from 80%, unary calls from 90%
	Control  = Class(admission.Control)  // shed from 95%: operator calls and audit records
	Vital    = Class(admission.Vital)    // never shed: heartbeats and liveness checks
)

// Deadline returns the timeout of a unary call.
func (r Rule) Deadline() time.Duration { return cmp.Or(r.Cap, admission.DefaultTimeout) }

// ruleFor reads Policy on every call, so that a program can add rules for its own services.
// The zero rule of an unknown method allows no role.
func ruleFor(method string, c *authz.Caller) admission.Rule {
	r := Policy[method]
	if method == admission.OFREPMethod {
		r = ofrepRule
	}
	return admission.Rule{
		Allowed: r.allows(c), AnyRole: slices.Contains(r.Roles, Anyone), DevOnly: r.DevOnly,
		MaxBytes: r.MaxBytes, Rate: r.Rate, Burst: r.Burst, Timeout: r.Deadline(), Class: admission.Class(r.Class),
		Purpose: purposeOf(method, r),
	}
}

func (r Rule) allows(c *authz.Caller) bool {
	return slices.ContainsFunc(r.Roles, func(role Role) bool { return c.HasRole(authz.Role(role)) })
}

// ofrepRule is not in Policy, which lists only gRPC methods.
var ofrepRule = Rule{Roles: []Role{Evaluator, Workload, Deployer, Admin}, MaxBytes: 64 << 10, Rate: 10_000, Burst: 20_000}

const (
	smallMessage  = admission.SmallMessage
	reportMessage = 1 << 20
	listMessage   = 1<<20 + 64<<10 // a proxy list or pool configuration, plus the other fields
)

var (
	admins    = []Role{Admin}
	workloads = []Role{Workload}
	checkers  = []Role{Checker}
	workers   = []Role{Worker}
)

// admin is the rule of an operator RPC. Deployers are also subject to [authz.Caller.Authorize].
func admin(also ...Role) Rule {
	return Rule{Roles: append([]Role{Admin}, also...), MaxBytes: smallMessage, Rate: 100, Burst: 400, Class: Control}
}

// poolDocument is for a request that carries a whole proxy list or pool configuration.
func poolDocument() Rule {
	r := admin()
	r.MaxBytes, r.Rate, r.Burst = listMessage, 10, 40
	return r
}

// proxyImport allows time for the several transactions that an import needs.
func proxyImport() Rule {
	r := poolDocument()
	r.Cap = time.Minute
	return r
}

// serviceFiles is for a request that carries the configuration of many services.
func serviceFiles(also ...Role) Rule {
	r := admin(also...)
	r.MaxBytes, r.Rate, r.Burst, r.Cap = 4<<20, 10, 100, 10*time.Minute // one call can create every service
	return r
}

// flagDefinition is for a request that carries a flag, whose ID lists can fill a snapshot.
func flagDefinition() Rule {
	r := admin(Deployer)
	r.MaxBytes = admission.LargestMessage
	return r
}

// workerSession is for a call that a worker needs to stay in service.
func workerSession(rate float64, burst int) Rule {
	return Rule{Roles: workers, Object: "worker_id", MaxBytes: smallMessage, Rate: rate, Burst: burst, Class: Vital}
}

func liveness() Rule {
	return Rule{Roles: []Role{Anyone}, MaxBytes: smallMessage, Rate: 100, Burst: 400, Class: Vital}
}

func devOnly() Rule {
	r := admin()
	r.DevOnly = true
	return r
}

// pluginReload has a lower rate and a longer timeout, because it starts a process. The
// startup checks take up to 22 s, and may have to wait for another start in flight.
func pluginReload() Rule {
	r := admin()
	r.Rate, r.Burst, r.Cap = 1, 60, time.Minute
	return r
}

// checkEvaluation has a low rate, because it queries backends, and time for a check that runs once.
func checkEvaluation() Rule {
	r := serviceFiles(Deployer)
	r.Rate, r.Burst, r.Cap = 1, 30, 31*time.Minute
	return r
}

// attestation allows time for the reports of many chains, each of which is a durable write.
func attestation() Rule {
	r := admin(Viewer, Deployer)
	r.Cap = time.Minute
	return r
}

// storeScan is for a slow call that reads the whole store.
func storeScan() Rule {
	r := admin()
	r.Rate, r.Burst, r.Cap = 1, 10, time.Minute
	return r
}

// allServices is for a call that reads records of every service.
func allServices(also ...Role) Rule {
	r := admin(also...)
	r.Rate, r.Burst, r.Cap = 10, 100, time.Minute
	return r
}

// Policy maps each full gRPC method name to its rule. A method without a rule is denied.
// A test compares this table with the registered services.
var Policy = map[string]Rule{
	donav1.ControlPlane_RegisterEndpoint_FullMethodName: {Roles: workloads, Object: "service", MaxBytes: smallMessage, Rate: 500, Burst: 2000, Class: Vital},
	donav1.ControlPlane_WatchConfig_FullMethodName:      {Roles: []Role{Workload, Person, Admin}, Object: "caller_service", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000},
	donav1.ControlPlane_ReportStats_FullMethodName:      {Roles: []Role{Workload, Person}, Object: "calls[].caller_service", MaxBytes: admission.LargestMessage, Rate: 2000, Burst: 4000, Class: Outcomes},
	donav1.ControlPlane_WatchIngress_FullMethodName:     {Roles: []Role{Workload, Admin}, Object: "caller_service", MaxBytes: smallMessage, Rate: 100, Burst: 400},
	donav1.ControlPlane_GetDrainStatus_FullMethodName:   {Roles: []Role{Workload, Admin}, Object: "service", MaxBytes: smallMessage, Rate: 2000, Burst: 4000},

	donav1.Sharing_WatchCallers_FullMethodName:    {Roles: []Role{Workload, Admin}, Object: "service", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000},
	donav1.Sharing_ChangeConsumers_FullMethodName: admin(),

	donav1.Variants_WatchVariant_FullMethodName: {Roles: []Role{Workload, Admin, Viewer, Deployer}, Object: "service", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000},

	donav1.ReleaseTests_ClaimTests_FullMethodName:  {Roles: workloads, Object: "service", MaxBytes: smallMessage, Rate: 2000, Burst: 4000},
	donav1.ReleaseTests_RenewTests_FullMethodName:  {Roles: workloads, Object: "service", MaxBytes: smallMessage, Rate: 100, Burst: 400, Class: Control},
	donav1.ReleaseTests_ReportTests_FullMethodName: {Roles: workloads, Object: "lease.service", MaxBytes: listMessage, Rate: 10, Burst: 40, Class: Control},

	donav1.EndpointSync_SyncEndpoints_FullMethodName:       {Roles: []Role{Controller, Admin}, Object: "source", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000, Class: Vital},
	donav1.EndpointSync_SyncVariants_FullMethodName:        {Roles: []Role{Controller, Admin}, Object: "source", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000, Class: Control},
	donav1.EndpointSync_ListSyncedEndpoints_FullMethodName: {Roles: []Role{Controller, Admin}, Object: "source", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000, Class: Control},

	admission.ADSMethod: {Roles: workloads, Object: "node.cluster", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000},
	admission.LRSMethod: {Roles: workloads, Object: "node.cluster", MaxBytes: smallMessage, Rate: 2000, Burst: 10_000},

	donav1.ControlPlane_SetFlag_FullMethodName:          flagDefinition(),
	donav1.ControlPlane_StartRollout_FullMethodName:     admin(Deployer),
	donav1.ControlPlane_ControlRollout_FullMethodName:   admin(Deployer),
	donav1.ControlPlane_SetWeights_FullMethodName:       admin(Deployer),
	donav1.ControlPlane_RegisterArtifact_FullMethodName: admin(Deployer),
	donav1.ControlPlane_CreateRelease_FullMethodName:    admin(Deployer),
	donav1.ControlPlane_StartDeployment_FullMethodName:  admin(Deployer),
	donav1.ControlPlane_SetIngress_FullMethodName:       admin(),
	donav1.ControlPlane_SetSharedService_FullMethodName: admin(),
	donav1.ControlPlane_SetServicePolicy_FullMethodName: admin(Deployer),
	donav1.ControlPlane_GetStatus_FullMethodName:        admin(Viewer, Deployer),
	donav1.ControlPlane_WatchStatus_FullMethodName:      admin(Viewer, Deployer),
	donav1.ControlPlane_ListServices_FullMethodName:     admin(Viewer, Deployer),
	donav1.ControlPlane_ListArtifacts_FullMethodName:    admin(Viewer, Deployer),
	donav1.ControlPlane_ListReleases_FullMethodName:     admin(Viewer, Deployer),
	donav1.ControlPlane_DeleteService_FullMethodName:    admin(Deployer),
	donav1.ControlPlane_DeleteRelease_FullMethodName:    admin(Deployer),
	donav1.ControlPlane_DeleteArtifact_FullMethodName:   admin(Deployer),
	donav1.ControlPlane_GetAttestation_FullMethodName:   attestation(),

	controlplanev1.CheckerControlPlane_RegisterChecker_FullMethodName:    {Roles: checkers, Object: "checker_id", MaxBytes: smallMessage, Rate: 100, Burst: 400},
	controlplanev1.CheckerControlPlane_StreamCheckTasks_FullMethodName:   {Roles: checkers, Object: "checker_id", MaxBytes: smallMessage, Rate: 100, Burst: 400},
	controlplanev1.CheckerControlPlane_ReportObservations_FullMethodName: {Roles: checkers, Object: "checker_id", MaxBytes: reportMessage, Rate: 2000, Burst: 4000},

	controlplanev1.WorkerControlPlane_RegisterWorker_FullMethodName:      workerSession(10, 40),
	controlplanev1.WorkerControlPlane_WatchSnapshots_FullMethodName:      workerSession(10, 40),
	controlplanev1.WorkerControlPlane_AcknowledgeSnapshot_FullMethodName: workerSession(200, 400),
	controlplanev1.WorkerControlPlane_ReportRuntime_FullMethodName:       workerSession(200, 400),
	controlplanev1.WorkerControlPlane_AcknowledgeDrain_FullMethodName:    workerSession(200, 4_096),
	controlplanev1.WorkerControlPlane_ReportOutcomes_FullMethodName:      {Roles: workers, Object: "worker_id", MaxBytes: reportMessage, Rate: 200, Burst: 400},

	controlplanev1.PoolAdmin_PublishConfig_FullMethodName:      poolDocument(),
	controlplanev1.PoolAdmin_GetConfig_FullMethodName:          admin(),
	controlplanev1.PoolAdmin_SetUpstreamEnabled_FullMethodName: admin(),
	controlplanev1.PoolAdmin_SetRouting_FullMethodName:         admin(),
	controlplanev1.PoolAdmin_ImportProxies_FullMethodName:      proxyImport(),
	controlplanev1.PoolAdmin_ListProxies_FullMethodName:        admin(Viewer),
	controlplanev1.PoolAdmin_ListWorkers_FullMethodName:        admin(Viewer),
	controlplanev1.PoolAdmin_UpdateProxy_FullMethodName:        admin(),
	controlplanev1.PoolAdmin_BeginDrain_FullMethodName:         admin(),
	controlplanev1.PoolAdmin_Extract_FullMethodName:            {Roles: admins, MaxBytes: smallMessage, Rate: 1_000, Burst: 4_000, Class: Control},
	controlplanev1.PoolAdmin_GetAvailability_FullMethodName:    admin(Viewer),

	controlplanev1.PoolTraffic_GetTraffic_FullMethodName: allServices(Viewer),

	controlplanev1.Members_ListMembers_FullMethodName:      admin(Viewer),
	controlplanev1.Members_ForgetMembers_FullMethodName:    admin(),
	controlplanev1.Members_CheckerHeartbeat_FullMethodName: {Roles: checkers, Object: "checker_id", MaxBytes: smallMessage, Rate: 10, Burst: 40, Class: Vital},

	donav1.HostAdmin_ListPlugins_FullMethodName:    admin(Viewer),
	donav1.HostAdmin_ReloadPlugin_FullMethodName:   pluginReload(),
	donav1.HostAdmin_ResetPlugin_FullMethodName:    admin(),
	donav1.HostAdmin_TailPluginLogs_FullMethodName: admin(),
	donav1.HostAdmin_GetHost_FullMethodName:        admin(Viewer),
	donav1.HostAdmin_AdoptStore_FullMethodName:     admin(),
	donav1.HostAdmin_ReleaseStore_FullMethodName:   admin(),
	donav1.HostAdmin_PruneAudit_FullMethodName:     storeScan(),
	donav1.HostAdmin_ReadAuditFile_FullMethodName:  {Roles: []Role{Admin, Host}, MaxBytes: smallMessage, Rate: 1000, Burst: 4000},
	donav1.HostAdmin_CheckStore_FullMethodName:     storeScan(),
	donav1.HostAdmin_BackupStore_FullMethodName:    storeScan(),
	donav1.HostAdmin_CreateToken_FullMethodName:    admin(),
	donav1.HostAdmin_RevokeToken_FullMethodName:    admin(),
	donav1.HostAdmin_RolloverCA_FullMethodName:     admin(),

	donav1.ClusterPlugins_UploadPluginArtifact_FullMethodName: {Roles: admins, MaxBytes: listMessage, Rate: 200, Burst: 1000, Cap: time.Minute},
	donav1.ClusterPlugins_ChangePluginPin_FullMethodName:      {Roles: admins, MaxBytes: smallMessage, Rate: 1, Burst: 60, Cap: 5 * time.Minute, Class: Control},
	donav1.ClusterPlugins_SyncPlugins_FullMethodName:          {Roles: checkers, Object: "checker_id", MaxBytes: reportMessage, Rate: 100, Burst: 2000, Cap: time.Minute},
	donav1.ClusterPlugins_ReadPluginArtifact_FullMethodName:   {Roles: []Role{Host, Checker}, Object: "checker_id", MaxBytes: smallMessage, Rate: 1000, Burst: 4000, Cap: time.Minute},
	donav1.ClusterPlugins_ListProbeConfigs_FullMethodName:     {Roles: checkers, Object: "checker_id", MaxBytes: smallMessage, Rate: 10, Burst: 600, Cap: time.Minute},

	donav1.HostAdmin_ListTokens_FullMethodName:        admin(),
	donav1.HostAdmin_ListIdentities_FullMethodName:    admin(),
	donav1.HostAdmin_RevokeIdentity_FullMethodName:    admin(),
	donav1.HostAdmin_ReinstateIdentity_FullMethodName: admin(),

	donav1.Insights_ListServiceSummaries_FullMethodName: admin(Viewer, Deployer),
	donav1.Insights_ListRollouts_FullMethodName:         admin(Viewer, Deployer),
	donav1.Insights_GetRollout_FullMethodName:           admin(Viewer, Deployer),
	donav1.Insights_GetReleaseActions_FullMethodName:    admin(Viewer, Deployer),
	donav1.Insights_ListAuditEntries_FullMethodName:     admin(Viewer, Deployer),
	donav1.Insights_GetEvidence_FullMethodName:          admin(Viewer, Deployer),
	donav1.Insights_Explain_FullMethodName:              admin(Viewer, Deployer),

	donav1.Flags_ListFlags_FullMethodName:         admin(Viewer, Deployer),
	donav1.Flags_ListFlagChanges_FullMethodName:   admin(Viewer, Deployer),
	donav1.Flags_RevertFlag_FullMethodName:        admin(Deployer),
	donav1.Flags_PasteIntoRule_FullMethodName:     admin(Deployer),
	donav1.Flags_DeleteFlagHistory_FullMethodName: admin(),

	donav1.Evaluations_EvaluateChecks_FullMethodName:    checkEvaluation(),
	donav1.Evaluations_GetRolloutRecords_FullMethodName: admin(Viewer, Deployer),

	donav1.Previews_CreatePreview_FullMethodName: admin(Deployer),

	donav1.Regions_SetRegion_FullMethodName:                   allServices(),
	donav1.Regions_DeleteRegion_FullMethodName:                allServices(),
	donav1.Regions_ListRegions_FullMethodName:                 admin(Viewer),
	donav1.Regions_GetAttestationIndex_FullMethodName:         allServices(Viewer),
	donav1.ResidencyReports_GetResidencyReport_FullMethodName: allServices(Viewer), // and at most maxReportDownloads at a time
	donav1.Regions_ListRecentFlows_FullMethodName:             allServices(Viewer),

	donav1.Callers_ListMissingCallers_FullMethodName: allServices(Viewer),
	donav1.Callers_ForgetCallers_FullMethodName:      allServices(),
	donav1.Callers_ListMissingPods_FullMethodName:    {Roles: []Role{Controller, Admin}, Object: "source", MaxBytes: smallMessage, Rate: 10, Burst: 100, Class: Control},
	donav1.Callers_ReportDeletedPods_FullMethodName:  {Roles: []Role{Controller, Admin}, Object: "source", MaxBytes: smallMessage, Rate: 10, Burst: 100, Class: Control},

	donav1.Declarative_Apply_FullMethodName:  serviceFiles(Deployer),
	donav1.Declarative_Diff_FullMethodName:   serviceFiles(Viewer, Deployer),
	donav1.Declarative_Export_FullMethodName: admin(Viewer, Deployer),

	donav1.Access_CreateApiToken_FullMethodName: admin(),
	donav1.Access_ListApiTokens_FullMethodName:  admin(),
	donav1.Access_RevokeApiToken_FullMethodName: admin(),
	donav1.Access_GetCaller_FullMethodName:      liveness(),

	// All instances of a service share one identity. With one-hour SVIDs, 10,000 instances
	// renew 5.6 times per second, and the burst allows for those that start together.
	donav1.Identity_IssueSvid_FullMethodName: {Roles: []Role{Workload, Worker, Checker, Controller, Person, Admin, Host}, Object: "service or path", MaxBytes: admission.IdentityMessage, Rate: 10, Burst: 600, Class: Control},

	grpc_health_v1.Health_Check_FullMethodName: liveness(),
	grpc_health_v1.Health_Watch_FullMethodName: liveness(),
	grpc_health_v1.Health_List_FullMethodName:  liveness(),

	reflectionv1.ServerReflection_ServerReflectionInfo_FullMethodName:      devOnly(),
	reflectionv1alpha.ServerReflection_ServerReflectionInfo_FullMethodName: devOnly(),
}
