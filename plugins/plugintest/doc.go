// Package plugintest is the conformance suite for plugins. It starts a plugin as a host would
// and checks the behavior that hosts rely on. "dona plugin test" runs it on a built file, and
// you can run it from a Go test:
//
//	func TestConformance(t *testing.T) {
//		plugintest.Run(t, plugintest.Command(plugintest.Build(t, ".")))
//	}
//
// [Test] returns the results as a [Report] instead, and [Call] sends a single request.
//
// For plugins that call a server, the suite runs one on 127.0.0.1. Its address is a probe's
// endpoint_address and a query's prometheus_url, and replaces ${TARGET} in the configuration.
// It responds with status 200 and the body "ok", except in timeout checks, where it never
// responds. The suite leaves no process, file or socket behind.
package plugintest
