//go:build linux

package console

import "testing"

// TestConsoleReleases takes every action that the console offers in each state of a release. The
// browser uses one host, and the servers, the proxies and the CLI use the other.
func TestConsoleReleases(t *testing.T) {
	s := consoleSandbox(t)
	_, b := s.StartTwoHosts()
	s.Export("DONA_HTTP_LISTEN=" + b.HTTP)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/releases.test.js"`))
}
