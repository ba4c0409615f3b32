package safepath

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// MaxURLLen is the longest URL of a page, in bytes.
const MaxURLLen = 512

// ParseURL parses a path that starts with a slash, or an HTTP or HTTPS URL.
func ParseURL(text string) (*url.URL, error) {
	if len(text) > MaxURLLen {
		return nil, fmt.Errorf("must have at most %d bytes", MaxURLLen)
	}
	u, err := url.Parse(text)
	if err != nil || u.User != nil || strings.ContainsFunc(text, isUnprintable) {
		return nil, errNotURL
	}
	isPath := u.Host == "" && strings.HasPrefix(text, "/")
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasHost := u.Hostname() != "" && httpguts.ValidHostHeader(u.Host)
	isURL := isHTTP && hasHost
	if !isPath && !isURL {
		return nil, errNotURL
	}
	if u.Path == "" {
		u.Path = "/"
	}
	u.Fragment, u.RawFragment = "", ""
	return u, nil
}

var errNotURL = errors.New("must be a path such as /pricing, or a URL such as https://example.com/pricing without spaces or credentials")

func isUnprintable(c rune) bool { return c <= ' ' || c == 0x7f }

// CheckPrefix validates a path that is excluded with everything below it.
func CheckPrefix(text string) error {
	u, err := ParseURL(text)
	switch {
	case err != nil, u.Host != "":
		return fmt.Errorf("must be a path of at most %d bytes, such as /jobs", MaxURLLen)
	case strings.ContainsAny(text, "*?#"):
		return errors.New("must not contain a wildcard or a query: it already excludes all paths below it")
	}
	return nil
}

// parameter matches a path segment that routers treat as a variable: :id, {id}, <id> or [id].
var parameter = regexp.MustCompile(`/[:{<\[][^/]+`)

// PrefixWarnings describes the excluded paths that look like a router's patterns.
func PrefixWarnings(prefixes []string) (warnings []string) {
	for _, text := range prefixes {
		at := parameter.FindStringIndex(text)
		if at == nil {
			continue
		}
		warning := fmt.Sprintf("%q is matched literally, so paths with a value in place of %q are still requested", text, text[at[0]+1:at[1]])
		if at[0] > 0 {
			warning += fmt.Sprintf("; exclude %q instead", text[:at[0]])
		}
		warnings = append(warnings, warning)
	}
	return warnings
}

// CheckSite validates the public URL of a site, which may be empty.
func CheckSite(text string) error {
	u, err := ParseURL(text)
	isSite := err == nil && u.Host != "" && u.RawQuery == ""
	if text != "" && !isSite {
		return errors.New("must be a URL without a query, such as https://example.com")
	}
	return nil
}
