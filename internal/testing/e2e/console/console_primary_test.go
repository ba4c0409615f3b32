//go:build linux

package console

import "testing"

// TestConsolePrimary reads a TCP service's page, switches its primary, and kills the new one.
func TestConsolePrimary(t *testing.T) {
	s := consoleSandbox(t)
	s.Export("TEST_FIRST="+s.Address(), "TEST_SECOND="+s.Address())
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/primary.test.js"`))
}
