package fetch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/backend"
)

func configure(t *testing.T, servers ...backend.Server) {
	text, err := json.Marshal(servers)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(backend.Env, string(text))
}

// get returns the body, or the error and whether it is permanent.
func get(ctx context.Context, url string) string {
	req := httptest.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	req.RequestURI = ""
	body, err := OK(req, "server")
	if f, ok := errors.AsType[*Failure](err); ok {
		return fmt.Sprintf("%s (permanent=%v)", f.Text, f.Permanent)
	}
	return string(body)
}

func TestNamedServers(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "tenant=", r.Header["Tenant"]) }))
	defer api.Close()
	server := func(name, path, tenant string) backend.Server {
		return backend.Server{Name: name, URL: api.URL + path, Headers: map[string]string{"Tenant": tenant}}
	}
	configure(t, server("a", "/named", "A"), server("b", "/named", "B"), server("", "/mixed", "plain"), server("c", "/mixed/deep", "C"))
	for _, c := range []struct{ name, path, want string }{
		{"a", "/named/q", "tenant=[A]"},
		{"b", "/named/q", "tenant=[B]"},
		{"", "/mixed/deep", "tenant=[plain]"},
		{"c", "/mixed/deep", "tenant=[C]"},
		{"", "/other", "tenant=[]"},
		{"", "/named", "set server to one of: a, b (permanent=true)"},
		{"a", "/mixed", `not below the url of server "a" (permanent=true)`},
		{"typo", "/mixed", `no server named "typo" for this provider (permanent=true)`},
	} {
		if got := get(WithServer(t.Context(), c.name), api.URL+c.path); !strings.HasSuffix(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestOAuth2Tokens(t *testing.T) {
	var issued, status, lifetime atomic.Int32
	hung, cancel := context.WithCancel(t.Context())
	defer cancel()
	login := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Tenant") != "" || r.URL.Path != "/token" {
			t.Errorf("token request to %s with %v", r.URL, r.Header)
		}
		w.Header().Set("Content-Type", "application/json")
		switch code := int(status.Load()); code {
		case 0:
			_, _ = io.Copy(io.Discard, r.Body)
			cancel()
			<-r.Context().Done()
		case http.StatusOK:
			fmt.Fprintf(w, `{"access_token": "access-token-%d", "token_type": "Bearer", "expires_in": %d}`, issued.Add(1), lifetime.Load())
		default:
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(code)
			fmt.Fprint(w, `{"error": "denied", "error_description": "client-secret"}`)
		}
	}))
	defer login.Close()
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/revoked" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		auth := r.Header.Get("Authorization")
		fmt.Fprint(w, auth, " number ", strings.TrimPrefix(auth, "Bearer access-token-"), " ", r.Header.Get("Tenant"))
	}))
	defer api.Close()
	configure(t, backend.Server{URL: api.URL, Headers: map[string]string{"Tenant": "shop"},
		OAuth2: &backend.OAuth2{TokenURL: login.URL + "/token", ClientID: "dona", ClientSecret: "client-secret"}})

	if got := get(hung, api.URL); !strings.HasSuffix(got, "context canceled (permanent=false)") {
		t.Errorf("with a token endpoint that hangs: %s", got)
	}
	for i, step := range []struct {
		status, lifetime int32
		path, want       string
	}{
		{401, 0, "/", "oauth2: the token endpoint returned 401: denied (permanent=true)"},
		{307, 0, "/", "oauth2: the token endpoint returned 307: denied (permanent=true)"},
		{429, 0, "/", "oauth2: the token endpoint returned 429: denied (permanent=false)"},
		{503, 0, "/", "oauth2: the token endpoint returned 503: denied (permanent=false)"},
		{200, 1, "/", "Bearer *** number 1 shop"}, // expires within the library's margin
		{200, 3600, "/", "Bearer *** number 2 shop"},
		{503, 0, "/", "Bearer *** number 2 shop"},
		{200, 3600, "/revoked", "unauthorized: the server returned 401 (permanent=true)"},
		{200, 3600, "/", "Bearer *** number 3 shop"},
	} {
		status.Store(step.status)
		lifetime.Store(step.lifetime)
		if got := get(t.Context(), api.URL+step.path); got != step.want {
			t.Errorf("step %d: got %s, want %s", i, got, step.want)
		}
	}
}
