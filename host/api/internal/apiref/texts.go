package main

import (
	"fmt"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const introduction = `
# Control-plane API

This is the reference for the gRPC services ` + "`ControlPlane`" + `, ` + "`Variants`, `ReleaseTests`, `Sharing`, `Previews`, `Evaluations`, `HostAdmin`, `ClusterPlugins`, `Access`, `Declarative`, `EndpointSync`" + ` and ` + "`Identity`" + `,
defined in [proto/dona/v1](../../proto/dona/v1). The ` + "`dona pool`" + ` commands, gateways and checkers
use the [egress API](api-egress.md). Operator RPCs are also served as [HTTP/JSON](../operations/security.md#http-api).

## For all calls

**Authorization.** The caller's SPIFFE ID or [API token](../operations/security.md#api-tokens) determines its [role](../operations/security.md#roles). Each service's
table lists the roles allowed to call an RPC and the request field that must match the caller's
identity. Rate limits apply per identity. With ` + "`--dev`" + `, every caller is ` + "`local:dev`" + ` and has all roles.

**Errors** are gRPC statuses. The message is at most 1 KiB and quotes at most 64 bytes of the request.
Programs should read the details: ` + "`google.rpc.BadRequest`" + ` names the field,
` + "`google.rpc.ErrorInfo`" + ` (domain ` + "`dona`" + `) gives a reason and ` + "`google.rpc.RetryInfo`" + ` gives a delay.
If the ErrorInfo metadata has the cause "store_unavailable", the call had no effect and you can repeat it.
A rejected call changes nothing, unless the message reports that the outcome is unknown.

Any RPC can return these errors. If several apply, the first is returned, except that a malformed
message may be detected earlier.

| Code | Cause |
|---|---|
| UNAUTHENTICATED | The credential is missing, expired or revoked. |
| PERMISSION_DENIED | The caller's role may not use this RPC. The error does not reveal whether the resource exists. |
| UNAVAILABLE | The host is starting and waiting for its store. |
| RESOURCE_EXHAUSTED | The rate limit or message size limit was exceeded. |
| INVALID_ARGUMENT | The request is malformed or invalid. |
| PERMISSION_DENIED | The caller may not access this resource. |
| NOT_FOUND | The resource does not exist. |
| FAILED_PRECONDITION | The current state does not allow the operation. |
| ALREADY_EXISTS, ABORTED | The name exists with different content, or a newer request superseded this one. |
| RESOURCE_EXHAUSTED | A resource limit was reached; the message names it. |
| UNAVAILABLE | The store is unavailable. Reason ` + "`audit`" + ` means that the audit entry could not be written. |
| DEADLINE_EXCEEDED, CANCELLED | The deadline passed or the caller cancelled. |
| INTERNAL | The host failed; details are only in its log. |

**Durability.** A *durable* (hard) write commits the change and its audit entry to disk in one
transaction before the response. If that takes over 2 s, the call returns UNAVAILABLE with reason
` + "`audit`" + ` and reports whether the outcome is unknown; you can retry it. A *best-effort* (soft) write
takes effect immediately and reaches disk with the next flush. For Redis, see
[durability guarantees](../operations/availability.md#durability-guarantees).

**Unknown fields** are rejected in JSON. In protobuf they are ignored, and neither stored nor forwarded. Unknown enum values are
rejected where they would affect the result.
`

const egressIntroduction = `
# Egress API

This is the reference for the gRPC services ` + "`WorkerControlPlane`" + `, ` + "`CheckerControlPlane`, `Members`, `PoolTraffic`" + ` and
` + "`PoolAdmin`" + `, defined in [proto/controlplane/v1](../../proto/controlplane/v1). Start with the
[proxy pool reference](../pools/production.md). Errors and durability follow the
[control-plane conventions](api-control-plane.md#for-all-calls).

**Authorization.** A worker or checker may use only the ID in its certificate. Its environment must
match the published configuration's, or else the host's, or else the first member's. Otherwise the call returns
PERMISSION_DENIED. A host configured for plaintext sends proxy credentials only to loopback peers.

**Sessions.** Worker requests carry a session ID. A request with an outdated one has no effect and
returns FAILED_PRECONDITION. Register again, and resend pending outcomes from sequence 1.

**Snapshot versions.** The first version on a stream may skip ahead; later versions rise by one.
`

// limit is one row of the names and numbers that requests are held to.
type limit struct {
	what    string
	allowed any
}

var serviceLimits = []limit{
	{"service", fmt.Sprintf("1 to %d characters from `a-z 0-9 -`, beginning and ending with a letter or digit", limits.ServiceNameLen)},
	{"variant, region, zone, flag", fmt.Sprintf("1 to %d characters from `A-Z a-z 0-9 . _ -`, beginning with a letter or digit", limits.NameLen)},
	{"endpoint, client, reporter and rule IDs", "as above, and `:`"},
	{"artifact version", "as a variant, and `+`"},
	{"artifact digest", "`sha256:` and 64 hex digits"},
	{"address", fmt.Sprintf("`host:port`, the host a DNS name of at most %d bytes or an IP address, the port 1 to 65535", limits.HostLen)},
	{"labels", fmt.Sprintf("%d, keys of at most %d bytes, values of %d", limits.Labels, limits.LabelKeyLen, limits.LabelValueLen)},
	{"human-readable text", fmt.Sprintf("UTF-8 without control characters; a reason at most %d KiB", limits.ReasonLen>>10)},
	{"services", limits.Services},
	{"endpoints per service", limits.EndpointsPerService},
	{"flags per service", limits.FlagsPerService},
	{"snapshot size", fmt.Sprintf("%d MiB encoded", limits.SnapshotBytes>>20)},
	{"regions per rule", limits.RegionsPerRule},
	{"targeting rules per flag", limits.TargetingRules},
	{"values per targeting rule", fmt.Sprintf("%d, each at most %d bytes", limits.TargetingValues, limits.ValueLen)},
	{"values per IN or NOT_IN condition", flagrule.MaxListValues},
	{"regular expressions per flag", fmt.Sprintf("%d steps in total, about one per character with repetitions expanded", limits.PatternSteps)},
	{"attribute name", fmt.Sprintf("%d bytes", limits.AttributeLen)},
	{"steps per rollout", limits.RolloutSteps},
	{"step_seconds", fmt.Sprintf("%d to %d", limits.MinStepSeconds, limits.MaxStepSeconds)},
	{"min_requests", limits.MaxMinRequests},
	{"queries per rollout", fmt.Sprintf("%d, each at most %d KiB, its URL %d KiB", limits.AnalysisQueries, limits.QueryLen>>10, limits.URLLen>>10)},
	{"query timeout", fmt.Sprintf("%d ms, or %d ms for a check that runs once", limits.MaxQueryTimeoutMS, limits.MaxTestTimeoutMS)},
	{"routes per rollout", limits.RolloutRoutes},
	{"plugin configuration", fmt.Sprintf("%d KiB", limits.PluginConfigLen>>10)},
	{"items per stats batch", limits.StatsItems},
	{"item timestamp", fmt.Sprintf("at most %s ahead of the host's clock, at most %s behind it, after correcting for the caller's clock", short(limits.ReportAhead), short(limits.ReportBehind))},
	{"calls aggregated into one item", limits.CountPerItem},
	{"artifacts, releases per service", fmt.Sprintf("%d, %d", limits.ArtifactsPerService, limits.ReleasesPerService)},
	{"release configuration", fmt.Sprintf("%d KiB of keys and values, keys of at most %d bytes", limits.ReleaseConfigLen>>10, limits.ReleaseConfigKeyLen)},
	{"deployments shown", fmt.Sprintf("%d per service, including the active one", limits.DeploymentsKept)},
	{"ready_timeout_seconds", limits.MaxReadySeconds},
	{"ingress rules per service", fmt.Sprintf("%d, prefixes of at most %d bytes", limits.IngressesPerService, limits.PathPrefixLen)},
	{"consumers per shared service", limits.ConsumersPerService},
	{"items per list response", fmt.Sprintf("the newest %d, or %d MiB", limits.ListLen, limits.ListBytes>>20)},
}

var egressLimits = []limit{
	{"cluster, worker, checker, upstream, routing, zone, probe", fmt.Sprintf("1 to %d characters from `A-Z a-z 0-9 . _ -`, beginning with a letter or digit", limits.NameLen)},
	{"instance, session and proxy IDs", "as above, and `:`"},
	{"probe version", "as a name, and `+`"},
	{"human-readable text", fmt.Sprintf("UTF-8 without control characters; a reason at most %d KiB, a build %d bytes", limits.ReasonLen>>10, limits.NameLen)},
	{"snapshot version and epoch reported by a worker", "0 to 2^53, or up to 2^32 above the stored value; one request advances the stored value by at most 2^32"},
	{"workers", limits.Workers},
	{"counters per report, proxies per worker", fmt.Sprintf("%d unless configured lower; see `max_runtime_counters` in the registration response", limits.RuntimeCounters)},
	{"outcomes per batch", fmt.Sprintf("1 to %d, or less: `max_outcome_batch`", limits.OutcomesPerBatch)},
	{"batches per call", limits.OutcomeBatches},
	{"checkers", limits.Checkers},
	{"concurrent tasks per checker", fmt.Sprintf("%d unless configured lower; larger requests are capped", limits.CheckWindow)},
	{"probes per checker", limits.Probes},
	{"observations per report", fmt.Sprintf("1 to %d", limits.Observations)},
	{"configuration", fmt.Sprintf("%d MiB; %d upstreams, %d routings", limits.PoolConfigLen>>20, poolconfig.MaxUpstreams, poolconfig.MaxRoutings)},
	{"upstreams per routing", fmt.Sprintf("%d, weights 1 to %d, priorities 0 to %d", poolconfig.MaxRefs, poolconfig.MaxWeight, poolconfig.MaxPriority)},
	{"plugin configuration", fmt.Sprintf("%d KiB", limits.PluginConfigLen>>10)},
	{"proxy list size", fmt.Sprintf("%d MiB", limits.ProxyListLen>>20)},
	{"proxies per upstream", fmt.Sprintf("%d; %d including expired proxies not yet deleted", limits.ProxiesPerUpstream, limits.StoredProxiesPerUpstream)},
	{"proxy list TTL", fmt.Sprintf("%s to %s", short(poolconfig.Least), short(poolconfig.Most))},
	{"rejected lines reported per import", fmt.Sprintf("the first %d", limits.ListLen)},
	{"proxies per page", fmt.Sprintf("1 to %d; 0 is 100", limits.ProxyPage)},
	{"proxies per extraction", fmt.Sprintf("1 to %d", limits.ExtractedAtOnce)},
	{"idempotency_key", fmt.Sprintf("1 to %d printable ASCII characters", limits.IdempotencyKeyLen)},
	{"min_remaining", fmt.Sprintf("0 to %s", short(poolconfig.Most))},
	{"labels per extraction", fmt.Sprintf("%d, keys of at most %d bytes, values of %d", limits.Labels, limits.LabelKeyLen, limits.LabelValueLen)},
}

// limits writes the names and numbers that requests are held to.
func (w *writer) limits(all []limit) {
	w.line("## Names and limits")
	w.line("")
	w.line("| Item | Limit |")
	w.line("|---|---|")
	for _, l := range all {
		w.line("| %s | %v |", l.what, l.allowed)
	}
	w.line("")
}
