package command

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
)

// forwardingHeaders is a file for curl -H @FILE. The client's address is one for documentation.
const forwardingHeaders = "Host: %[1]s\nX-Forwarded-Host: %[1]s\nX-Forwarded-Proto: %[2]s\nX-Forwarded-For: 192.0.2.1\n"

// writeSite gives the command the site's name, and the headers that a proxy would forward. They
// are not placeholders, because an existing query may contain such a name as literal text.
func (c Command) writeSite(dir string, env map[string]string) error {
	if c.Site == nil {
		return nil
	}
	var host, scheme, headers string
	// The name may come from visitors, so an unsafe one counts as unknown.
	if u, err := url.Parse(*c.Site); err == nil && u.Host != "" && safeValue().MatchString(u.Host) {
		host, scheme = u.Host, u.Scheme
		headers = fmt.Sprintf(forwardingHeaders, host, scheme)
	}
	path := filepath.Join(dir, ".dona-headers")
	env["DONA_CHECK_SITE_HOST"] = host
	env["DONA_CHECK_SITE_SCHEME"] = scheme
	env["DONA_CHECK_HEADERS_FILE"] = path
	return os.WriteFile(path, []byte(headers), 0o600)
}
