package api_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestAPITokenLifecycle(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("long test")
	}
	st := embedded.OpenMemory(embedded.Options{})
	t.Cleanup(func() { _ = st.Close() })
	a, b := newSite(t, onStore(st)), newSite(t, onStore(st))
	token, expiring := a.newToken("deployer", "web"), a.newToken("viewer")
	_, err := a.login(token.Token).json(controlPlane+"SetFlag", `{"rule":{"service":"web","flag":"f"}}`)
	fatal(t, err)
	_, err = a.login(token.Token+"A").json(getCaller, "{}")
	refused(t, "a wrong secret", err, codes.Unauthenticated, "invalid")
	list, err := b.access.ListApiTokens(ctx(t), &donav1.ListApiTokensRequest{})
	if len(list.GetTokens()) != 2 || list.Tokens[0].CreatedBy != "spiffe://example.org/admin/ann" {
		t.Fatalf("list: %v, %v", list, err)
	}
	fatal(t, st.View(ctx(t), func(tx store.ReadTx) error {
		record, err := tx.Get("apitoken/" + token.Info.Id)
		secret := token.Token[strings.LastIndex(token.Token, "_")+1:]
		if !record.Exists() || strings.Contains(fmt.Sprint(string(record.Value), list, a.hostChain()), secret) {
			t.Error("the record is missing, or the secret is stored")
		}
		if lines, _ := tx.ReadLog("audit/web", 1, 1); !strings.Contains(string(lines[0].Payload), `"actor":"apitoken:ci/`+token.Info.Id) {
			t.Errorf("audit entry: %s", lines[0].Payload)
		}
		return err
	}))

	expectRevoked, expectExpired := b.login(token.Token).watchAll(), b.login(expiring.Token).watchAll()
	_, err = a.access.RevokeApiToken(ctx(t), &donav1.RevokeApiTokenRequest{Id: token.Info.Id})
	fatal(t, err)
	_, err = a.login(token.Token).json(getCaller, "{}")
	refused(t, "on the revoking host", err, codes.Unauthenticated, "revoked")
	expectRevoked("revoked")
	fatal(t, st.Update(ctx(t), store.Hard, func(tx store.Tx) error { // the token becomes 31 days old
		const age = 31 * 24 * 60 * 60
		var state statev1.ApiTokenState
		if _, err := store.Load(tx, "apitoken/"+expiring.Info.Id, &state); err != nil {
			return err
		}
		state.Token.CreatedUnix -= age
		state.Token.ExpiresUnix -= age
		return store.Save(tx, "apitoken/"+expiring.Info.Id, &state)
	}))
	expectExpired("expired")
	if list, err = b.access.ListApiTokens(ctx(t), &donav1.ListApiTokensRequest{}); err != nil || len(list.Tokens) != 0 {
		t.Errorf("list after expiry: %v, %v", list, err)
	}
	if got := a.kinds("@host"); got != "apitoken.create apitoken.create apitoken.revoke" {
		t.Errorf("audited: %s", got)
	}
}

func TestInvalidAPITokenRequests(t *testing.T) {
	s := newSite(t)
	admin, token := s.login("/admin/ann"), s.newToken("admin").Token
	before := s.written()
	for body, field := range map[string]string{
		`{"role":"viewer"}`: "name", `{"name":"a","role":"workload"}`: "role", `{"name":"a","role":"deployer"}`: "services",
		`{"name":"a","role":"admin","services":["web"]}`: "services", `{"name":"a","role":"deployer","services":["@host"]}`: "services[0]",
		`{"name":"a","role":"viewer","ttl_seconds":31622401}`: "ttl_seconds",
	} {
		_, err := admin.json(donav1.Access_CreateApiToken_FullMethodName, body)
		refused(t, body, err, codes.InvalidArgument, field)
	}
	_, err := s.login(token).json(donav1.HostAdmin_CreateToken_FullMethodName, `{"path":"admin/forever"}`)
	refused(t, "an admin identity for a token", err, codes.PermissionDenied, "")
	if s.written() != before {
		t.Error("a rejected request changed the store")
	}
}

type unreadable struct {
	store.Store
	down atomic.Bool
}

func (s *unreadable) View(ctx context.Context, fn func(store.ReadTx) error) error {
	if s.down.Load() {
		return store.ErrUnavailable
	}
	return s.Store.View(ctx, fn)
}

func TestOnlyViewerTokensSurviveAStoreOutage(t *testing.T) {
	t.Parallel()
	var st unreadable
	s := newSite(t, withStore(func(inner store.Store) store.Store { st.Store = inner; return &st }))
	viewer, admin, unused := s.login(s.newToken("viewer").Token), s.login(s.newToken("admin").Token), s.login(s.newToken("viewer").Token)
	call := func(u *user) error { _, err := u.json(getCaller, "{}"); return err }
	fatal(t, call(viewer))
	fatal(t, call(admin))
	st.down.Store(true)
	testwait.Until(t, "the cache is stale", func() bool { return status.Code(call(admin)) == codes.Unavailable })
	fatal(t, call(viewer))
	refused(t, "an unverified token", call(unused), codes.Unavailable, "")
}

func TestRESTAccessEndsWithTheCertificate(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("long test")
	}
	s := newSite(t)
	s.createServices("web")
	u := s.login("/admin/bob", svidtest.Lasting(8*time.Second))
	u.http.Transport.(*http.Transport).ForceAttemptHTTP2 = true // all requests share one connection
	u.watchAll()("expired")
	if code, _ := u.send(http.MethodGet, "/v1/availability", nil); code != http.StatusUnauthorized {
		t.Errorf("got %d after expiry", code)
	}
}
