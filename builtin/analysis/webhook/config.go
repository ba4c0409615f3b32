package webhook

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
)

const (
	maxHeaders = 16
	maxURL     = 2048
)

var (
	// variable is what a header may be taken from. The prefix keeps all else out
	// of reach that a process has in its environment.
	variable   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^WEBHOOK_[A-Z0-9_]{1,120}$`) })
	headerName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9-]{1,64}$`) })

	// ours are the headers that the request or the connection decides.
	ours = []string{"Accept", "Accept-Encoding", "Connection", "Content-Length", "Content-Type", "Expect", "Host",
		"Keep-Alive", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade"}
)

// Config is what a query's config may hold.
type Config struct {
	// URL is asked by POST. It is shown to all who may see the rollout.
	URL string `json:"url" jsonschema:"maxLength=2048,description=URL below a configured server to POST to; must not contain user info or a query or fragment. Placeholders are not expanded"`
	// Headers are the names of headers, each with the environment variable of the
	// plugin that holds its value.
	Headers map[string]string `json:"headers,omitempty" jsonschema:"description=up to 16 header names; each maps to the WEBHOOK_ variable of the plugin's env that has its value. Only an admin can set them because they go to any of the servers"`
}

// Check says what is wrong with a configuration, with the environment as it is.
// It never repeats the value of a variable. The host shows the beginning of a
// long text only: what to do comes first.
func (c Config) Check() error {
	u, err := url.Parse(c.URL)
	switch {
	case len(c.URL) > maxURL:
		return fmt.Errorf("url has %d bytes: the limit is %d", len(c.URL), maxURL)
	case err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "":
		return errors.New("url is not an http:// or https:// URL with a host")
	case u.User != nil || u.RawQuery != "" || u.ForceQuery || u.Fragment != "":
		return errors.New("url must not contain user info, a query or a fragment; send secrets in a header")
	case len(c.Headers) > maxHeaders:
		return fmt.Errorf("headers: at most %d are allowed, got %d", maxHeaders, len(c.Headers))
	}
	if !fetch.Configured(&http.Request{URL: u}) {
		return errors.New("add url to plugins.analysis.webhook.servers in the host's configuration")
	}
	_, err = c.header()
	return err
}

// header looks the headers up in the environment.
func (c Config) header() (http.Header, error) {
	h := http.Header{}
	for name, from := range c.Headers {
		canonical := http.CanonicalHeaderKey(name)
		value := os.Getenv(from)
		switch {
		case !headerName().MatchString(name) || slices.Contains(ours, canonical):
			return nil, fmt.Errorf("headers: the name %.64q is not allowed: use only letters, digits and -, and no reserved header names", name)
		case h.Get(canonical) != "":
			return nil, fmt.Errorf("headers: duplicate header %s (names are case-insensitive)", canonical)
		case !variable().MatchString(from):
			return nil, fmt.Errorf("headers: only WEBHOOK_* variables are allowed, but %s uses %.64q", canonical, from)
		case value == "":
			return nil, fmt.Errorf("headers: %s is not set in the plugin's environment (required by header %s)", from, canonical)
		case strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }):
			return nil, fmt.Errorf("headers: %s is not printable ASCII (required by header %s)", from, canonical)
		}
		h.Set(canonical, value)
	}
	return h, nil
}
