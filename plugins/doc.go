// Package plugins runs plugins as supervised processes and carries calls to them. It isolates
// the host and proxy-checker, which use it, from plugins that crash, hang, flood their output
// or return invalid responses. The layers, from the caller down:
//
//	strategy, analysis, probe  facades that validate requests and responses
//	Host.Call                  readiness, deadline, concurrency limit, metrics
//	supervisor                 one per plugin: start, restart, quarantine
//	generation                 one process that passed its startup checks
//	runner.Process             pipes, process group, handshake
//	watchdog                   kills the plugins if the host is killed
//
// A generation receives calls only after the handshake, Describe, Configure and its first
// health report. While a plugin is unavailable, calls fail immediately with [ErrAway];
// [Host.Watch] signals changes. A [Catalog], such as package external, finds plugins that are
// not built in. It is consulted before every start and while the host runs.
//
// The program must call [Dispatch] first in main, because built-in plugins and the watchdog
// run as the same executable with another first argument.
package plugins
