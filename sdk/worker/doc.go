// Package worker is the client of the egress plane, for programs that forward requests through
// upstream proxies. proxy-gateway is built on it.
//
// [Worker.Run] keeps a session with a host. It validates each snapshot, compiles it into a
// [View], activates the View and then acknowledges the snapshot. For each request, find the
// routing rule with [Worker.Route] and reserve a slot on a proxy with [Worker.Pick]. Check the
// target with Routing.Policy, connect with package upstream, then release the [Lease] and call
// [Worker.Report]. Slot usage and outcomes are sent to the host in the background.
//
// Snapshots are kept only in memory and expire by the process's monotonic clock. While no host
// is available, the worker stops picking proxies, and you must then stop accepting requests and
// close the remaining connections; see [State].
package worker
