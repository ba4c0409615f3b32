// Package backend describes the HTTP servers that an administrator has configured for
// the built-in analysis providers. The host passes them to the plugin process.
package backend

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/prometheus/common/config"
	"golang.org/x/net/http/httpguts"
)

// Env is the variable that holds a JSON array of Server.
const Env = "DONA_PLUGIN_SERVERS"

// A Server binds credentials to a URL prefix.
type Server struct {
	URL                                   string
	Username, Password, BearerToken       string
	Headers                               map[string]string
	SecretHeaders                         []string // the names in Headers with confidential values
	CAFile, CertFile, KeyFile, ServerName string

	Name   string  `json:",omitempty"` // if set, only queries with this name use the server
	SigV4  *SigV4  `json:",omitempty"`
	OAuth2 *OAuth2 `json:",omitempty"`
}

// Secrets lists the values that must not appear in output.
func (s Server) Secrets() []string {
	secrets := []string{s.Password, s.BearerToken}
	if s.Password != "" {
		secrets = append(secrets, base64.StdEncoding.EncodeToString([]byte(s.Username+":"+s.Password)))
	}
	if s.SigV4 != nil {
		secrets = append(secrets, s.SigV4.AccessKey, s.SigV4.SecretKey, s.SigV4.SessionToken)
	}
	if s.OAuth2 != nil {
		secrets = append(secrets, s.OAuth2.ClientSecret, s.OAuth2.ServiceAccount)
	}
	for _, name := range s.SecretHeaders {
		_, withoutScheme, _ := strings.Cut(s.Headers[name], " ")
		secrets = append(secrets, s.Headers[name], withoutScheme)
	}
	return slices.DeleteFunc(secrets, func(s string) bool { return s == "" })
}

// Covers reports whether u has the server's scheme, host and port, and a path at or
// below the server's. Paths that servers may normalize differently are never covered.
func (s Server) Covers(u *url.URL) bool {
	base, err := url.Parse(s.URL)
	if err != nil || u.Scheme != base.Scheme || !strings.EqualFold(u.Hostname(), base.Hostname()) || port(u) != port(base) {
		return false
	}
	if strings.Contains(u.Path, "..") || strings.ContainsAny(u.Path, `\%;`) {
		return false
	}
	return strings.HasPrefix(u.EscapedPath()+"/", strings.TrimSuffix(base.EscapedPath(), "/")+"/")
}

func port(u *url.URL) string {
	if u.Scheme == "https" {
		return cmp.Or(u.Port(), "443")
	}
	return cmp.Or(u.Port(), "80")
}

// Transport validates the server and returns a transport that authenticates every
// request. It reloads the TLS files when they change.
func (s Server) Transport() (http.RoundTripper, error) {
	u, err := url.Parse(s.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, errors.New("url must be an http:// or https:// URL without user info, a query or a fragment")
	}
	c := config.DefaultHTTPClientConfig
	c.ProxyFromEnvironment = true
	c.TLSConfig = config.TLSConfig{CAFile: s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile, ServerName: s.ServerName}
	switch basic := s.Username+s.Password != ""; {
	case u.Scheme == "http" && s.CAFile+s.CertFile+s.ServerName != "":
		return nil, errors.New("TLS settings require an https:// url")
	case basic && s.BearerToken != "":
		return nil, errors.New("set either username and password, or bearer_token")
	case s.SigV4 != nil && s.OAuth2 != nil, (s.SigV4 != nil || s.OAuth2 != nil) && (basic || s.BearerToken != ""):
		return nil, errors.New("set only one of username and password, bearer_token, sigv4 and oauth2")
	case !httpguts.ValidHeaderFieldValue(s.BearerToken):
		return nil, errors.New("bearer_token must be one line")
	case basic:
		c.BasicAuth = &config.BasicAuth{Username: s.Username, Password: config.Secret(s.Password)}
	case s.BearerToken != "":
		c.Authorization = &config.Authorization{Type: "Bearer", Credentials: config.Secret(s.BearerToken)}
	}
	c.HTTPHeaders = &config.Headers{Headers: map[string]config.Header{}}
	for name, value := range s.Headers {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("header %.64q has an invalid name or value", name)
		}
		c.HTTPHeaders.Headers[name] = config.Header{Secrets: []config.Secret{config.Secret(value)}}
	}
	if s.SigV4 == nil && s.OAuth2 == nil {
		return config.NewRoundTripperFromConfig(c, "analysis")
	}
	// The headers are added first, because a signature covers them.
	headers := c.HTTPHeaders
	c.HTTPHeaders = nil
	next, err := config.NewRoundTripperFromConfig(c, "analysis")
	if err != nil {
		return nil, err
	}
	if s.SigV4 != nil {
		next, err = s.SigV4.transport(next)
	} else {
		next, err = s.OAuth2.transport(next)
	}
	if err != nil {
		return nil, err
	}
	return config.NewHeadersRoundTripper(headers, next), nil
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
