// Package rollout shifts a service's traffic to a canary in steps, and rolls back immediately
// if the canary is worse. host/api, host/delivery and host/apply call the
// [Controller], and package host runs it.
//
// [Step] is a pure function of the rollout, the evidence and the time. Every second, the
// Controller commits its decision for each live rollout in one transaction with the weights,
// the quarantine and the audit entry. Each tick rereads the store, so any host may run it, no
// step is taken twice, and a restart resumes from the record.
//
// Evidence comes from client reports, which host/service passes to [Controller.Report] inside
// its transaction, and from analysis plugins through an [Analyzer]. Absent, late or invalid
// evidence is MISSING: it holds the rollout, and counts as neither a pass nor a breach.
package rollout
