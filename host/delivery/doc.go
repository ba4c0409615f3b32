// Package delivery manages artifacts, releases and deployments. host/api and
// host/apply call the [Controller], and package host runs it. See docs/releases/control.md.
//
// An artifact is a build with its digest. A release binds an artifact to a variant and a
// configuration. Both are immutable. A deployment waits for the variant's endpoints to
// register, then shifts traffic by its strategy. One that switches all traffic succeeds when
// its first requests have worked. The host never starts the application.
//
// [Step] is a pure function of a deployment, the service's state and the time. Every second,
// the Controller commits its decision for each live deployment in one transaction with the new
// weights or rollout and the audit entry. Each tick rereads the store, so any host may run it
// and a restart resumes from the record. [Controller.RolloutEnded] finishes a deployment in
// the transaction that finishes its rollout.
package delivery
