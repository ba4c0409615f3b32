//go:build linux

package cli

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	webhookKey  = "thirty-two bytes of signing key!"
	webhookPath = "/T0-confidential"
)

// mailbox is the receivers of the notifications guide.
type mailbox struct {
	s        *sandbox
	hanging  atomic.Bool
	hung     sync.Map // event IDs
	accepted sync.Map // bodies
}

func (s *sandbox) newMailbox() *mailbox {
	m := &mailbox{s: s}
	url := "http://" + systest.Serve(s, m.ServeHTTP) + webhookPath
	s.Write("notifications.yaml", strings.ReplaceAll(s.codeBlock("docs/operations/monitoring.md", "yaml"), "checkout", "web"))
	s.Write("webhook.url", url+"\n")
	s.Write("webhook.key", base64.StdEncoding.EncodeToString([]byte(webhookKey))+"\n")
	s.setenv("DONA_NOTIFICATIONS_FILE=notifications.yaml", "SLACK_WEBHOOK_URL="+url+"/slack")
	return m
}

func (m *mailbox) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the host was killed
	}
	id, mac := r.Header.Get("webhook-id"), hmac.New(sha256.New, []byte(webhookKey))
	fmt.Fprintf(mac, "%s.%s.%s", id, r.Header.Get("webhook-timestamp"), body)
	switch {
	case r.URL.Path != webhookPath: // Slack
	case r.Header.Get("webhook-signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)):
		m.s.Errorf("invalid signature on %s", body)
	case m.hanging.Load() && strings.HasSuffix(id, "rollback"):
		m.hung.Store(id, true)
		<-r.Context().Done()
		return
	}
	m.accepted.Store(string(body), true)
}

func (m *mailbox) await(in *sync.Map, text string) (found string) {
	m.s.Helper()
	systest.Until(m.s, "a notification with "+text, func() bool {
		for key := range in.Range {
			if found = key.(string); strings.Contains(found, text) {
				return true
			}
		}
		return false
	})
	return found
}

// registerIdleVariants keeps v1 and v2 of web registered. They receive no traffic.
func (s *sandbox) registerIdleVariants() {
	s.register("v1", systest.Serve(s, http.NotFound))
	s.register("v2", systest.Serve(s, http.NotFound))
	s.expectEndpoints(2, 0)
}

// post calls the JSON API as the operator.
func (s *sandbox) post(method, body string) string {
	s.Helper()
	return s.sh("curl -sS --fail-with-body --cacert $DONA_IDENTITY/bundle.pem --cert $DONA_IDENTITY/cert.pem --key $DONA_IDENTITY/key.pem "+
		"--json '%s' https://$DONA_HTTP_LISTEN/dona.v1.%s", body, method)
}

func TestNotificationsSurviveAKill(t *testing.T) {
	t.Parallel()
	t.Run("restart", func(t *testing.T) {
		s := newSandbox(t, "curl")
		m := s.newMailbox()
		m.killDuringDelivery(s.startMTLSHost("web"), func() { s.startHost("--config cluster/dona.yaml") })
	})
	t.Run("failover", func(t *testing.T) {
		s := newSandbox(t, "curl", "redis-server")
		m := s.newMailbox()
		redis := "redis://" + s.startRedis().Address + " --redis-password-file $DONA_REDIS_PASSWORD_FILE"
		s.sh("dona-host init cluster --store %s", redis)
		s.setenv("DONA_IDENTITY=cluster/admin/operator")
		first := s.startHost("--config cluster/dona.yaml")
		first.WaitForOutput("notify/ops")
		s.enroll("web")
		s.sh("mkdir -m 700 keys; cp -a cluster/data/ca cluster/data/attestation.key keys; dona-host init b --join keys --store %s", redis)
		s.start("second", "dona-host --config b/dona.yaml --grpc-listen %s --http-listen %s --bootstrap-listen %s",
			s.Address(), s.Address(), s.Address()).WaitForOutput("serving")
		m.killDuringDelivery(first, func() {})
	})
}

func (m *mailbox) killDuringDelivery(host *process, restart func()) {
	s := m.s
	s.registerIdleVariants()
	m.hanging.Store(true)
	const request = `{"service":"web","canary_variant":"v2","stable_variant":"v1","step_seconds":1,"min_requests":1,"retry":true,` +
		`"schedule":[{"approval":true},{"basis_points":2500},{"basis_points":10000}]}`
	s.post("ControlPlane/StartRollout", request)
	m.await(&m.accepted, `"summary":"web: v2 needs approval at 0% (step 1 of 3)"`)
	s.sh("dona rollout approve web")
	m.await(&m.accepted, `"summary":"web: v2 is holding at 25% (step 2 of 3)"`)
	s.sh("dona rollout rollback web --reason '<!channel> *now*'")
	id := m.await(&m.hung, "rollback")
	m.await(&m.accepted, `"text":"\n\u003c!channel\u003e *now*","type":"text"`) // Slack does not parse rich text
	s.post("ControlPlane/StartRollout", request)
	s.post("ControlPlane/ControlRollout", `{"service":"web","action":"ACTION_PROMOTE_ALL"}`)

	host.signal(syscall.SIGKILL)
	host.expectExit(-1)
	s.mustPrint(1, "", fmt.Sprintf(`grep -rF -e %s -e "$(cat webhook.key)" cluster logs`, webhookPath))
	m.hanging.Store(false)
	restart()
	s.Log(m.await(&m.accepted, `{"id":"`+id+`","type":"rollout.rollback"`))
	m.await(&m.accepted, `"type":"rollout.promote"`)
}
