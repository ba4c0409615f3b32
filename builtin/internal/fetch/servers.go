package fetch

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"sync"

	"github.com/dodona-project/dodona/sdk/shared/backend"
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

// serverFor returns the most specific server that covers u, or nil.
func serverFor(u *url.URL) (*server, error) {
	servers.Lock()
	defer servers.Unlock()
	if source := os.Getenv(backend.Env); source != servers.source {
		var all []*server
		if source != "" && json.Unmarshal([]byte(source), &all) != nil {
			return nil, errors.New("config: " + backend.Env + " is invalid")
		}
		servers.source, servers.all = source, all
	}
	var best *server
	for _, s := range servers.all {
		if s.Covers(u) && (best == nil || len(s.URL) > len(best.URL)) {
			best = s
		}
	}
	if best == nil || best.client != nil {
		return best, nil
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

// Configured reports whether a URL belongs to a configured server.
func Configured(u *url.URL) bool {
	s, err := serverFor(u)
	return s != nil || err != nil // Do reports the error
}

func (s *server) redact(body []byte) []byte {
	for _, secret := range s.Secrets() {
		if len(secret) >= minRedacted {
			body = bytes.ReplaceAll(body, []byte(secret), []byte("***"))
		}
	}
	return body
}
