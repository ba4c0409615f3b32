package limits

import (
	"fmt"
	"net/url"
	"strings"
)

// The limits on the paths that a service's mTLS ports serve without an identity.
const (
	OpenPathsPerService = 16
	OpenPathLen         = 256
)

// OpenPath checks such a path, which is compared with a request's escaped path and query.
func OpenPath(path string) error {
	if len(path) > OpenPathLen {
		return fmt.Errorf("has %d bytes: the limit is %d", len(path), OpenPathLen)
	}
	// A comma separates the items of a flag and of an audit entry.
	unescaped := strings.ContainsFunc(path, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("#,", r) })
	switch _, err := url.ParseRequestURI(path); {
	case err != nil || unescaped || !strings.HasPrefix(path, "/"):
		return fmt.Errorf("must be a percent-encoded path, such as /metrics, got %s", QuoteOrEmpty(path))
	case strings.Contains(path, "*"):
		return fmt.Errorf("must be an exact path without wildcards, got %s", Quote(path))
	}
	return nil
}
