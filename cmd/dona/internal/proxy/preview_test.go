//go:build unix

package proxy_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const startAtZero = "rollout start web --stable v1 --canary v2 --steps 0:approve,100 --step 1h"

func (c *cluster) expectFailure(command, want string) {
	c.t.Helper()
	out, err := c.command(strings.Fields(command)...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), want) {
		c.t.Errorf("%s: got %v and %q, want a failure with %q", command, err, out, want)
	}
}

func TestPreview(t *testing.T) {
	s := newSite(t, func(variant string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, variant, r.Header.Get("Dona-Preview"), r.Header.Get("Cookie"))
		}
	})
	p := s.addProxy("--service", "web", "--sticky")
	command := "rollout preview web --url http://" + p.Listen
	s.expectFailure(command, "no running rollout")
	s.change(startAtZero)
	s.expectFailure(command+" --variant v3", "the canary of web is v2")
	s.expectFailure("rollout preview web", "--url")

	var first struct{ Link, Header, Cookie, Token string }
	systest.Must(t, json.Unmarshal(s.dona(strings.Fields(command+" --json")...), &first))
	equal(t, "link", first.Link, "http://"+p.Listen+"/_dona/preview#"+first.Token)
	equal(t, "header", p.get("/", first.Header), "200 v2")
	equal(t, "cookie", p.get("/", "Cookie: "+first.Cookie), "200 v2")
	equal(t, "visitor", p.get("/"), "200 v1")

	const ended = "410 the rollout of this preview has ended\n"
	s.change("rollout abort web")
	equal(t, "after the abort", p.get("/", first.Header), ended)
	s.change(startAtZero)
	second := strings.TrimSpace(string(s.dona(strings.Fields(command + " --print header")...)))
	equal(t, "in the next rollout of the variant", p.get("/", first.Header), ended)
	equal(t, "its own token", p.get("/", second), "200 v2")
	s.change("rollout promote web --all")
	equal(t, "after the promotion", p.get("/", second), ended)

	p.terminate()
	p.wait()
	var audited string
	insights := donav1.NewInsightsClient(s.dial())
	systest.Until(t, "the audit entry", func() bool {
		entries, err := insights.ListAuditEntries(t.Context(), &donav1.ListAuditEntriesRequest{Service: "web"})
		systest.Must(t, err)
		audited = entries.String()
		return strings.Contains(audited, "preview.create")
	})
	logs := audited + readFile(p.accessLog) + readFile(p.stderr)
	equal(t, "the rejections are logged", strings.Contains(logs, "preview_ended"), true)
	equal(t, "the token is logged", strings.Contains(logs, first.Token), false)
}

func (c *cluster) dial() *grpc.ClientConn {
	conn, err := grpc.NewClient(c.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	systest.Must(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestPreviewFailsIfATestCouldReachStable(t *testing.T) {
	s := newSite(t, respond)
	p := s.addProxy("--service", "web")
	s.change(startAtZero)
	const command = "rollout preview web --url http://"

	var requests atomic.Int32
	balancer := backend(t, nil, func(w http.ResponseWriter, r *http.Request) {
		equal(t, "token for an unknown server", r.Header.Get("Dona-Preview"), "")
		if requests.Add(1)%3 != 0 {
			w.Header().Set("Dona-Preview", "supported")
		}
	})
	s.expectFailure(command+balancer, "not from a proxy with previews")

	s.register("shop", "v2", backend(t, nil, respond("shop")))
	s.expectFailure(command+s.proxy("--service", "shop").Listen, "another service")

	plain, err := donav1.NewControlPlaneClient(s.dial()).WatchConfig(t.Context(), &donav1.WatchConfigRequest{Service: "web", ClientId: "plain", LastVersion: 1})
	systest.Must(t, err)
	_, err = plain.Recv()
	systest.Must(t, err)
	s.expectFailure(command+p.Listen, "callers without preview support (1)")
	s.dona(strings.Fields(command + p.Listen + " --allow-older-callers")...)
}
