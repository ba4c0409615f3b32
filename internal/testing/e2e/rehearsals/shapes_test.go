//go:build linux

package rehearsals

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	plantedSecret = "quokka"
	retypedPrice  = "items[].price is a string on "

	// The secret is in values, and in the keys of a record and of maps.
	oldOrders = `{"items":[{"name":"quokka","price":1.35}],"quokka":1,"score":{"quokka":1},"owners":{"quokka@example.com":{"id":1}}}`
	newOrders = `{"items":[{"name":"quokka","price":"1.35"}],"score":{"quokka":"1"},"owners":{"quokka@example.com":{}}}`
)

// serveOrders returns the address of an API.
func (s *sandbox) serveOrders(orders string, requiresToken bool) string {
	return systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.URL.Path != "/orders":
			_, _ = io.WriteString(w, `{"status":"ok"}`) // the client may have left
		case requiresToken && r.Header.Get("Authorization") == "":
			w.WriteHeader(http.StatusUnauthorized)
		default:
			_, _ = io.WriteString(w, orders) // likewise
		}
	})
}

// requireNoSecretIn checks that files have some text, but not the secret.
func (s *sandbox) requireNoSecretIn(text string, paths ...string) {
	s.Helper()
	for _, path := range paths {
		s.Sh("grep -rqF '%s' %s", text, path)
		s.MustPrint(1, "", "grep -rao '.\\{0,80\\}"+plantedSecret+"' "+path)
	}
}

func TestCompareFailsForAShapeOnlyWithInspect(t *testing.T) {
	s := newSandbox(t)
	s.Export("DONA_LOGIN_SECRET=Bearer 1")
	s.Write("api.yaml", "rollout: {explore_login: {header: Authorization}, rehearse_paths: [/orders]}")
	compare := "dona compare --explore links --accept slow -f api.yaml http://" + s.serveOrders(oldOrders, true)
	retyped := compare + " http://" + s.serveOrders(newOrders, true)
	public := compare + " http://" + s.serveOrders(oldOrders, false)

	// A comparison waits before it reports a difference, so these run concurrently.
	differing := []*shell.Process{
		s.Background("text", "%s --inspect --report report.html --markdown report.md >report.txt 2>&1", retyped),
		s.Background("json", "%s --inspect --json >report.json", retyped),
		s.Background("public", "%s >public.txt 2>&1", public),
	}
	const exposed = "returns JSON without credentials"
	s.Sh("%s >listed.txt 2>&1", retyped)
	s.MustPrint(0, "No difference", public+" --accept 'exposed:GET /orders'")
	for _, p := range differing {
		p.ExpectExit(5)
	}
	s.requireNoSecretIn(".price is a string", "listed.txt", "report.html", "report.md", "report.json", "report.txt")
	s.requireNoSecretIn(exposed, "public.txt")
}

func TestChangedShapeIsRolledBackWithoutItsData(t *testing.T) {
	s := newSandbox(t, "curl")
	mail := s.NewMailbox()
	host := s.StartMTLSHost("web")
	s.RegisterWeb("v1", s.serveOrders(oldOrders, true))
	s.Sh("dona policy set web --hold-new-variants")
	s.RegisterWeb("v2", s.serveOrders(newOrders, true))
	front := s.Address()
	proxy := s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	s.Write("web.yaml", "{service: web, variant: v2, rollout: {inspect: true, steps: [50, 100], step: 1h}}")
	s.Sh("dona apply -f web.yaml")

	systest.Until(s, "the rollback", func() bool {
		s.Sh("curl -s -H 'Authorization: Bearer %s' http://%s/orders http://%[2]s/orders || true", plantedSecret, front)
		return s.WebStatus().GetRollout().GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK
	})
	notifications := []string{mail.Await(&mail.Accepted, "rollout.rollback")}
	for body := range mail.Accepted.Range {
		notifications = append(notifications, body.(string))
	}
	s.Write("notifications.json", strings.Join(notifications, "\n"))
	s.Write("logs.txt", host.Output()+proxy.Output())
	s.Sh("dona status web --json >status.json; dona rollout report web --json >report.json; dona attest fetch web --evidence --out audit")
	host.Kill() // a running host renames files while grep reads its directory
	s.requireNoSecretIn(retypedPrice, "notifications.json", "status.json", "report.json", "audit", "cluster")
	s.requireNoSecretIn("serving", "logs.txt")
}
