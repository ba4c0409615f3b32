//go:build linux

package shell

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

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	webhookKey  = "thirty-two bytes of signing key!"
	WebhookPath = "/T0-confidential"
)

// Mailbox is the receivers of the notifications guide.
type Mailbox struct {
	s        *Sandbox
	Hanging  atomic.Bool
	Hung     sync.Map // event IDs
	Accepted sync.Map // bodies
}

// NewMailbox starts the receivers, and configures them for the hosts that start later.
func (s *Sandbox) NewMailbox() *Mailbox {
	m := &Mailbox{s: s}
	url := "http://" + systest.Serve(s, m.ServeHTTP) + WebhookPath
	s.Write("notifications.yaml", strings.ReplaceAll(s.CodeBlock("docs/operations/monitoring.md", "yaml"), "checkout", "web"))
	s.Write("webhook.url", url+"\n")
	s.Write("webhook.key", base64.StdEncoding.EncodeToString([]byte(webhookKey))+"\n")
	s.Export("DONA_NOTIFICATIONS_FILE=notifications.yaml", "SLACK_WEBHOOK_URL="+url+"/slack")
	return m
}

func (m *Mailbox) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the host was killed
	}
	id, mac := r.Header.Get("webhook-id"), hmac.New(sha256.New, []byte(webhookKey))
	fmt.Fprintf(mac, "%s.%s.%s", id, r.Header.Get("webhook-timestamp"), body)
	switch {
	case r.URL.Path != WebhookPath: // Slack
	case r.Header.Get("webhook-signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)):
		m.s.Errorf("invalid signature on %s", body)
	case m.Hanging.Load() && strings.HasSuffix(id, "rollback"):
		m.Hung.Store(id, true)
		<-r.Context().Done()
		return
	}
	m.Accepted.Store(string(body), true)
}

// Await waits for a key of Hung or Accepted that contains text, and returns it.
func (m *Mailbox) Await(in *sync.Map, text string) (found string) {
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
