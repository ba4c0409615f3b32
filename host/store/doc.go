package store

// The records and indexes that have no message of their own in proto/state/v1.
// The previous release shares this data, so keep it compatible. Add new keys of this kind here.
//
// These records are as durable as the change that writes them. All but the journal are one
// byte, and only their version counts.
//
//   - svc/<service>/urgent: written by changes that skip the coalescing window, namely
//     rollbacks, flag kill switches, quarantine and residency.
//   - svc/<service>/removed: written by endpoint removals and drains, which skip coalescing
//     in small numbers.
//   - svc/<service>/journal: the last 4 KiB of changes to a service with 32 or more endpoints,
//     as pairs of the replaced head version (varint) and a length-prefixed endpoint ID, then a
//     CRC-32. It is ignored unless its version equals the head's.
//   - pool/listed/<upstream>: written when proxies are added or removed.
//   - pool/view/<worker>: written by every change to the worker's snapshot.
//
// Durable records:
//
//   - stops/last (google.protobuf.Timestamp): written when instances are told to stop, so that
//     the replicas confirm the decision.
//   - history/<service>/<id> (Rollout): written when the next rollout starts; 20 per service.
//   - steps/<service>/<id> (plugin.v1.RolloutRecord): written at the end of each step, and
//     deleted with the rollout's history.
//   - notify/activity/head (NotificationCursor): the newest entry of the log
//     notify/activity/events, which has rollout starts, steps and flag changes.
//   - plugin/wanted/pin/<name> (dona.v1.PluginPin): written by ChangePluginPin. A removal is
//     kept as a record.
//   - audit-archive/<chain> (one byte): written by the host that archives. The index of that
//     name has one member per segment, scored by its last sequence number: first number,
//     previous hash, last hash, earliest and latest time, evidence count and host.
//   - audit/<chain>/summed (ChainSummed): written with each range that the daily totals cover.
//
// Best-effort records:
//
//   - check-held/<checker> (CheckCap): serializes an external checker's claims.
//   - bake/<service> (BakeCalls): written by each report with samples, if the service has bake.
//   - svc/<service>/promoted/<index> (QueryRun): written by each measurement of a check after a
//     promotion.
//   - svc/<service>/standby (google.protobuf.Timestamp): written on each tick while a standby
//     timer runs.
//   - notify/activity/cursor/<receiver> (NotificationCursor): the last delivered entry.
//   - plugin/report/<member> (dona.v1.PluginReport): written by a host hourly and when its
//     plugins change, and by a checker every 10 s. It is deleted after a day.
//   - pool/plan/<routing> (PlanState): written by the pool's planner.
//   - pool/planning/<routing> (Planning): that planner's compile claim. Its inputs are the
//     SHA-256 of the input, followed by that of the plugin version.
//
// Indexes:
//
//	name                        member                            score
//	probed                      service whose policy has a probe  0
//	history/<service>           rollout ID                        its start, ms
//	rollout/recent              service                           its rollout's last activity, ms
//	rollout/live                service with a live rollout       its start, ms
//	rollout/verify              service whose rollback or abort   0
//	                            is being verified
//	deployment/live             service with a live deployment    its start, ms
//	sync                        controller                        0
//	sync/<source>/svc           service of that controller        0
//	sync/<source>/ep/<service>  endpoint ID                       0
//	callers/outages             service whose requests almost     latest report, s; the highest
//	                            all fail                          score once it has an alarm
//	win/<service>               variant                           Unix second of its newest call
//	services/deleted            deleted service                   its deletion, ms
//	plugin/pins                 name of a cluster plugin          0
//	plugin/reports              host/<id> or checker/<id>         last report, ms
//
// A deleted service's empty head stays for a day, so that clients receive an empty snapshot.
