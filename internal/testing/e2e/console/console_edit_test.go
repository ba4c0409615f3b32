//go:build linux

package console

import (
	"os/exec"
	"testing"
)

// TestConsoleFlagEdits pastes and reverts as a deployer, with two hosts on Redis, and compares the
// page with what the other host then evaluates.
func TestConsoleFlagEdits(t *testing.T) {
	s := consoleSandbox(t)
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Skip("missing tool: redis-server")
	}
	redis := "redis://" + s.StartRedisForCommands().Address + " --redis-password-file $DONA_REDIS_PASSWORD_FILE"
	s.Sh("dona-host init cluster --store %s", redis)
	s.Export("DONA_IDENTITY=cluster/admin/operator")
	s.StartHost("--config cluster/dona.yaml")
	s.Sh("mkdir -m 700 keys; cp -a cluster/data/ca cluster/data/attestation.key keys; dona-host init b --join keys --store %s", redis)
	grpc, http := s.Address(), s.Address()
	s.Background("second", "dona-host --config b/dona.yaml --grpc-listen %s --http-listen %s --bootstrap-listen %s", grpc, http, s.Address()).WaitForOutput("serving")
	s.Export("TEST_OTHER_GRPC="+grpc, "TEST_OTHER_HTTP="+http)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/flag-edits.test.js"`))
}

// TestConsoleAudit reads and searches the audit log, and compares its time range with the download.
func TestConsoleAudit(t *testing.T) {
	s := consoleSandbox(t)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/audit.test.js"`))
}
