package comparecmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// A version is one argument: a running server, or a directory of built files.
type version struct {
	label  string      // without credentials
	url    *url.URL    // for a directory, the name under which it is served
	header http.Header // for a gateway in front of it
	files  *directory
}

// parseVersion does not quote the argument or the headers, which may have a password.
func parseVersion(name, text string, headers []string) (*version, error) {
	v := &version{header: http.Header{}}
	for _, line := range headers {
		key, value, _ := strings.Cut(line, ":")
		value = strings.TrimSpace(value)
		if value == "" || !httpguts.ValidHeaderFieldName(key) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, cliapp.Usagef("--%s-header must be 'NAME: VALUE', with a value of one line that is not empty", name)
		}
		if strings.EqualFold(key, "Host") {
			return nil, cliapp.Usagef("--%s-header cannot set Host; use --site", name)
		}
		v.header.Add(key, value)
	}
	if info, err := os.Stat(text); err == nil && info.IsDir() {
		v.label, v.url = text, &url.URL{Scheme: "http", Host: "localhost", Path: "/"}
		v.files, err = openDirectory(text)
		return v, err
	}
	if u, err := url.Parse("http://" + text); err == nil && classify.IsLocal(u) {
		text = u.String()
	}
	if u, err := url.Parse(text); err == nil && u.User != nil {
		password, _ := u.User.Password()
		(&http.Request{Header: v.header}).SetBasicAuth(u.User.Username(), password)
		u.User = nil
		text = u.String()
	}
	u, err := safepath.ParseURL(text)
	if err != nil || u.Host == "" {
		return nil, cliapp.Usagef("%s_URL must be a URL such as http://localhost:3000, without spaces, or a directory that exists", strings.ToUpper(name))
	}
	v.label, v.url = u.Scheme+"://"+u.Host, u
	return v, nil
}

// addHeader keeps a header that the page or the login has set, and adds to their cookies.
func (v *version) addHeader(header http.Header) {
	for name, values := range v.header {
		switch {
		case name == "Cookie":
			header.Set(name, strings.Join(slices.Concat(header[name], values), "; "))
		case name != "Authorization" || header[name] == nil:
			header[name] = values
		}
	}
}

// credentials returns the parts of the headers that are long enough to be a secret.
func (v *version) credentials() []string {
	const minLength = 8
	var parts []string
	for _, values := range v.header {
		parts = append(parts, strings.FieldsFunc(strings.Join(values, " "), func(c rune) bool { return strings.ContainsRune(" ;=", c) })...)
	}
	_, password, _ := (&http.Request{Header: v.header}).BasicAuth()
	return slices.DeleteFunc(append(parts, password), func(part string) bool { return len(part) < minLength })
}

// checkReachable reports a mistyped address or an invalid certificate without the rehearsal's retries.
func (v *version) checkReachable(ctx context.Context, name string) error {
	if v.files != nil {
		return nil
	}
	dialer := &net.Dialer{Timeout: connectTime}
	dial := dialer.DialContext
	if v.url.Scheme == "https" {
		dial = (&tls.Dialer{NetDialer: dialer}).DialContext
	}
	conn, err := dial(ctx, "tcp", net.JoinHostPort(v.url.Hostname(), cmp.Or(v.url.Port(), v.url.Scheme)))
	if err != nil {
		return cliapp.Failf("UNREACHABLE", "cannot connect to the %s version: %v", name, err)
	}
	_ = conn.Close()
	return nil
}
