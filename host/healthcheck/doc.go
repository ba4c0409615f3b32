// Package healthcheck schedules and evaluates health checks of service endpoints and proxies.
// Package host runs the [Broker] and a local [Checker]. External checkers reach the Broker
// through host/api and have priority. host/service and host/pool each implement a [Plane].
//
// The Broker keeps one task per target. A checker leases tasks, runs probe plugins and reports
// the results. The pure functions [Reduce] and [Judge] update one target's health and decide
// ejections for a whole scope, such as a service. The Plane applies them.
//
//   - One checker holds a task at a time, with a new lease token for each claim. An expired
//     lease is reassigned, and a late report for it is rejected.
//   - An inconclusive check, an unavailable plugin or a dead checker changes no target's
//     health.
//   - An endpoint becomes unhealthy only if two checkers agree, unless there is only one.
//     Under mass-failure protection, that one must see the failure for three intervals. Judge
//     ejects nothing while more than half of a scope is unhealthy, and never ejects more than
//     half. The proxy rules are in host/pool/health.
//   - Tasks and health are store records that use the store's clock, so all hosts agree and a
//     restart resumes the schedule. Writes are best-effort: later checks rebuild lost state.
package healthcheck
