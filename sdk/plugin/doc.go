// Package plugin is the Go SDK for writing Dodona plugins. Wrap a function with [Analysis],
// [Strategy] or [Probe], and pass the result to [Serve]:
//
//	func main() {
//		plugin.Serve(plugin.Analysis("error-rate", "0.1.0", evaluate))
//	}
//
// The host starts the program and calls it over gRPC on a private Unix socket. Serve handles
// the handshake, mutual TLS, message limits, panics, logging, draining and shutdown. Calls are
// concurrent, up to [MaxConcurrency]. Test a plugin with package plugins/plugintest.
//
// For configuration or lifecycle hooks, pass a value to [AnalysisOf], [StrategyOf] or [ProbeOf]
// instead. It can have these optional methods:
//
//   - Configure(ctx, T) error validates a configuration. T is a struct or a pointer to one,
//     and its JSON Schema is derived from its json and jsonschema tags: fields without
//     omitempty are required, and unknown fields are rejected. During a call, get the value
//     with [Config].
//   - Health(ctx) error is polled every 5 s, with a 2 s timeout. The plugin receives no calls
//     while it returns an error.
//   - Drain(ctx) error is called once before the process exits.
package plugin
