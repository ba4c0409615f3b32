package fetch

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/internal/spec/backend"
)

// minRedacted is the shortest secret that is removed from a body before it is parsed.
// The host masks shorter ones too, but cannot recognize a secret that was truncated.
const minRedacted = 12

// A server is a configured backend with its authenticating client.
type server struct {
	backend.Server
	client *http.Client // nil until first used
}

var servers struct {
	sync.Mutex
	source string
	all    []*server
}

type serverNameKey struct{}

// WithServer makes the requests with the returned context use the named server. An empty
// name selects among the servers that have none.
func WithServer(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, serverNameKey{}, name)
}

// selectServer returns the most specific server that has the name and covers u. It returns
// nil only if there is no name and no server covers u, so a tenant is never guessed or omitted.
func selectServer(all []*server, name string, u *url.URL) (best *server, err error) {
	var others []string
	for _, s := range all {
		switch {
		case !s.Covers(u):
			if name != "" && s.Name == name {
				return nil, fmt.Errorf("config: the URL is not below the url of server %q", name)
			}
		case s.Name != name:
			others = append(others, s.Name)
		case best == nil || len(s.URL) > len(best.URL):
			best = s
		}
	}
	switch {
	case best == nil && name != "":
		return nil, fmt.Errorf("config: the host's configuration has no server named %.64q for this provider", name)
	case best == nil && len(others) > 0:
		return nil, fmt.Errorf("config: the servers for this URL have names; set server to one of: %s", strings.Join(others, ", "))
	}
	return best, nil
}

// serverFor returns the server of a request, or nil if none is configured for it.
func serverFor(req *http.Request) (*server, error) {
	servers.Lock()
	defer servers.Unlock()
	if source := os.Getenv(backend.Env); source != servers.source {
		var all []*server
		if source != "" && json.Unmarshal([]byte(source), &all) != nil {
			return nil, errors.New("config: " + backend.Env + " is invalid")
		}
		servers.source, servers.all = source, all
	}
	name, _ := req.Context().Value(serverNameKey{}).(string)
	best, err := selectServer(servers.all, name, req.URL)
	if best == nil || best.client != nil {
		return best, err
	}
	transport, err := best.Transport()
	if err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	best.client = &http.Client{Transport: transport, CheckRedirect: func(req *http.Request, via []*http.Request) error {
		if !best.Covers(req.URL) {
			return errors.New("redirect outside the configured server URL is not allowed")
		}
		return Follow(req, via)
	}}
	return best, nil
}

// Configured reports whether a request goes to a configured server.
func Configured(req *http.Request) bool {
	s, err := serverFor(req)
	return s != nil || err != nil // OK reports the error
}

// redact removes the server's secrets from the response to the request that was sent.
func (s *server) redact(body []byte, sent *http.Request) []byte {
	secrets := s.Secrets()
	if s.OAuth2 != nil { // the host does not know the access token
		_, token, _ := strings.Cut(sent.Header.Get("Authorization"), " ")
		secrets = append(secrets, token)
	}
	for _, secret := range secrets {
		if len(secret) >= minRedacted {
			body = bytes.ReplaceAll(body, []byte(secret), []byte("***"))
		}
	}
	return body
}
