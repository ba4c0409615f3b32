// Package dona is the Go SDK for applications. It discovers a service's endpoints, evaluates
// flags, picks a variant and an endpoint for each request, and reports the outcome. Decisions
// read an in-memory snapshot that a host (a control-plane server) keeps up to date; they make
// no network call. Create a [Client] with [Dial], then use:
//
//   - [Client.Transport] to call services over HTTP, or package donagrpc for gRPC;
//   - [Service.Pick] to choose an endpoint for any other protocol;
//   - [Service.Flag] to evaluate a flag, or package donaof for OpenFeature;
//   - [Client.Register] to register your own endpoint;
//   - [Client.Serve] to admit only the callers with which your service is shared, over mTLS;
//   - [Client.Ingress] to route external HTTP and gRPC requests to services.
//
// Everything is safe for concurrent use unless its documentation states otherwise.
//
// # Host failures
//
// Pass Dial the addresses of all hosts that share a store. The client starts at a random host
// and uses it for watches, registrations and reports. If that host fails, the client moves to
// another within 0.5 s. It detects an unresponsive host after 10 s if a report is pending, and
// otherwise within 40 s. Registrations move with it, and a resent report counts once.
//
// While no host is reachable, the client reconnects with jittered backoff of up to 30 s.
// Decisions use the last valid snapshot, from memory or the disk cache, and are marked stale.
// The same applies while the hosts have only older data: the client never loads an older
// snapshot than the one it has.
package dona
