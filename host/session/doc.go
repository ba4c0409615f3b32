// Package session manages the leases of the service plane's registrations, and the fences that
// make a report count once. Package host calls [Registry.Start] before it accepts
// registrations, then [Registry.Run]. host/api opens one [Stream] per client stream. The
// [Plane] writes a lease's endpoint in the same transaction. Egress workers share only
// [CheckSequence].
//
//   - The newest registration of an ID wins. The older stream is notified and has no further
//     effect, even when it closes.
//   - A lease ends with its stream, or after three missed heartbeats (its TTL). If the host
//     closed the stream, the lease lasts another TTL.
//   - Removals freeze for one TTL if the host was paused, or if more than a fifth of a scope's
//     leases, and at least five, would expire in one heartbeat interval. After a start, the
//     scopes that this host served are frozen until 90% of their leases return, for at most
//     10 s. Explicit deregistration always takes effect.
//   - Each host expires the leases that it serves. Any host may expire those of a host that
//     has been silent for four TTLs, but not in the first 10 s after its own start.
//   - Leases and freezes are store records that use the store's clock, so all hosts agree.
//
// Writes are best-effort: heartbeats restore what a crash loses. A busy host batches routine
// heartbeats and keeps some renewals only in memory.
package session
