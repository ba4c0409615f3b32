//go:build linux

package operations

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// registerIdleVariants keeps v1 and v2 of web registered. They receive no traffic.
func (s *sandbox) registerIdleVariants() {
	s.RegisterWeb("v1", systest.Serve(s, http.NotFound))
	s.RegisterWeb("v2", systest.Serve(s, http.NotFound))
	s.ExpectEndpoints(2, 0)
}

// post calls the JSON API as the operator.
func (s *sandbox) post(method, body string) string {
	s.Helper()
	return s.Sh("curl -sS --fail-with-body --cacert $DONA_IDENTITY/bundle.pem --cert $DONA_IDENTITY/cert.pem --key $DONA_IDENTITY/key.pem "+
		"--json '%s' https://$DONA_HTTP_LISTEN/dona.v1.%s", body, method)
}

func TestNotificationsSurviveAKill(t *testing.T) {
	t.Parallel()
	t.Run("restart", func(t *testing.T) {
		s := newSandbox(t, "curl")
		m := s.NewMailbox()
		s.killDuringDelivery(m, s.StartMTLSHost("web"), func() { s.StartHost("--config cluster/dona.yaml") })
	})
	t.Run("failover", func(t *testing.T) {
		s := newSandbox(t, "curl", "redis-server")
		m := s.NewMailbox()
		redis := "redis://" + s.StartRedisForCommands().Address + " --redis-password-file $DONA_REDIS_PASSWORD_FILE"
		s.Sh("dona-host init cluster --store %s", redis)
		s.Export("DONA_IDENTITY=cluster/admin/operator")
		first := s.StartHost("--config cluster/dona.yaml")
		first.WaitForOutput("notify/ops")
		s.Enroll("web")
		s.Sh("mkdir -m 700 keys; cp -a cluster/data/ca cluster/data/attestation.key keys; dona-host init b --join keys --store %s", redis)
		s.Background("second", "dona-host --config b/dona.yaml --grpc-listen %s --http-listen %s --bootstrap-listen %s",
			s.Address(), s.Address(), s.Address()).WaitForOutput("serving")
		s.killDuringDelivery(m, first, func() {})
	})
}

func (s *sandbox) killDuringDelivery(m *shell.Mailbox, host *shell.Process, restart func()) {
	s.registerIdleVariants()
	m.Hanging.Store(true)
	const request = `{"service":"web","canary_variant":"v2","stable_variant":"v1","step_seconds":1,"min_requests":1,"retry":true,` +
		`"schedule":[{"approval":true},{"basis_points":2500},{"basis_points":10000}]}`
	s.post("ControlPlane/StartRollout", request)
	m.Await(&m.Accepted, `"summary":"web: v2 needs approval at 0% (step 1 of 3)"`)
	s.Sh("dona rollout approve web")
	m.Await(&m.Accepted, `"summary":"web: v2 is holding at 25% (step 2 of 3)"`)
	s.Sh("dona rollout rollback web --reason '<!channel> *now*'")
	id := m.Await(&m.Hung, "rollback")
	m.Await(&m.Accepted, `"text":"\n\u003c!channel\u003e *now*","type":"text"`) // Slack does not parse rich text
	s.post("ControlPlane/StartRollout", request)
	s.post("ControlPlane/ControlRollout", `{"service":"web","action":"ACTION_PROMOTE_ALL"}`)

	host.SignalGroup(syscall.SIGKILL)
	host.ExpectExit(-1)
	s.MustPrint(1, "", fmt.Sprintf(`grep -rF -e %s -e "$(cat webhook.key)" cluster logs`, shell.WebhookPath))
	m.Hanging.Store(false)
	restart()
	s.Log(m.Await(&m.Accepted, `{"id":"`+id+`","type":"rollout.rollback"`))
	m.Await(&m.Accepted, `"type":"rollout.promote"`)
}
