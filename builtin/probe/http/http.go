// Package http is the built-in probe "http". An endpoint is healthy if its response has an
// expected status and contains the configured string, if any. The probe follows at most three
// redirects, on the same scheme, host and port. Package builtin registers [Probe].
package http

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"compress/zlib"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/reach"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "http"

const (
	maxRedirects = 3
	maxStatuses  = 64
)

// Config is what a policy's probe_config may hold.
type Config struct {
	reach.Ports
	reach.Credentials
	Path         string     `json:"path,omitempty" jsonschema:"maxLength=1024,description=path and query; must start with a single slash and is / by default"`
	Method       string     `json:"method,omitempty" jsonschema:"enum=GET,enum=HEAD,description=request method; GET by default"`
	Host         string     `json:"host,omitempty" jsonschema:"maxLength=253,description=Host header with an optional port; the endpoint's address by default"`
	ExpectStatus []uint32   `json:"expect_status,omitempty" jsonschema:"minimum=200,maximum=599,description=up to 64 accepted status codes; 200 to 399 by default"`
	ExpectBody   string     `json:"expect_body,omitempty" jsonschema:"maxLength=1024,description=string that must appear in the first 64 KiB of the body; requires GET"`
	TLS          *reach.TLS `json:"tls,omitempty" jsonschema:"description=use HTTPS; an empty object selects the defaults"`
	Allow        []string   `json:"allow,omitempty" jsonschema:"enum=loopback,enum=link-local,enum=metadata,description=address classes to allow that are denied by default"`
}

// Check says what is wrong with a configuration that the schema cannot see.
func (c Config) Check() error {
	if _, err := c.target("127.0.0.1:80"); err != nil {
		return err
	}
	if len(c.ExpectStatus) > maxStatuses {
		return fmt.Errorf("expect_status has %d codes: the limit is %d", len(c.ExpectStatus), maxStatuses)
	}
	for i, code := range c.ExpectStatus {
		if code < 200 || code > 599 {
			return fmt.Errorf("expect_status[%d] is %d: must be between 200 and 599", i, code)
		}
	}
	if c.Host != "" && c.Header().Get("Host") != "" {
		return errors.New("set either host or the Host header")
	}
	if strings.ContainsFunc(c.Host+c.Header().Get("Host"), func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("/\\@?#", r) }) {
		return errors.New("host must be a hostname with an optional port")
	}
	if c.Method == http.MethodHead && c.ExpectBody != "" {
		return errors.New("expect_body is set with the method HEAD, which has no body: use GET")
	}
	if err := errors.Join(c.TLS.Check(), c.CheckHeaders()); err != nil {
		return err
	}
	return reach.CheckAllow(c.Allow)
}

// target is the URL of the check.
func (c Config) target(address string) (*url.URL, error) {
	path := c.Path
	if path == "" {
		path = "/"
	}
	u, err := url.ParseRequestURI(path)
	if err != nil || !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || u.Host != "" {
		return nil, errors.New("path must start with a single /, as in /healthz")
	}
	u.Scheme, u.Host = "http", address
	if c.TLS != nil {
		u.Scheme = "https"
	}
	return u, nil
}

// Probe implements the plugin.
type Probe struct {
	Resolver reach.Resolver // nil = the system's
}

// Configure refuses what the schema cannot see.
func (Probe) Configure(_ context.Context, c Config) error { return c.Check() }

// Check checks by the configuration of the instance that is called.
func (p Probe) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	config, _ := plugin.Config[Config](ctx)
	return p.CheckWith(ctx, config, req), nil
}

// CheckWith makes one check before ctx ends.
func (p Probe) CheckWith(ctx context.Context, c Config, req *pluginv1.CheckRequest) *pluginv1.CheckReply {
	address, err := c.Address(req)
	if err != nil {
		return reach.Failed(ctx, err)
	}
	u, err := c.target(address)
	if err != nil {
		return reach.Unclear(0, "config: %s", err)
	}
	method := c.Method
	if method == "" {
		method = http.MethodGet
	}
	r, err := http.NewRequestWithContext(ctx, method, u.String(), nil)
	if err != nil {
		return reach.Unclear(0, "config: cannot build the request: %s", err)
	}
	r.Header = c.Header()
	c.Host = cmp.Or(c.Host, r.Header.Get("Host"))
	r.Host = c.Host
	r.Header.Set("User-Agent", cmp.Or(r.Header.Get("User-Agent"), "dodona-probe"))
	life, end := context.WithCancel(ctx)
	defer end()
	if len(req.GetExpectStatus()) > 0 {
		c.ExpectStatus = req.GetExpectStatus()
	}
	client := p.client(life, c, address, reach.DialerFor(req, c.Allow, p.Resolver))
	resp, err := client.Do(r)
	if err != nil {
		return failed(ctx, err)
	}
	defer func() { _ = resp.Body.Close() }()
	if !good(uint32(resp.StatusCode), c.ExpectStatus) {
		bad := reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, "the endpoint returned %s", resp.Status)
		if resp.StatusCode >= 100 && resp.StatusCode <= 599 {
			bad.Status = uint32(resp.StatusCode)
		}
		return bad
	}
	if c.ExpectBody != "" {
		body, err := readBody(resp)
		if !bytes.Contains(body, []byte(c.ExpectBody)) {
			if errors.Is(err, errEncoding) {
				return reach.Unclear(0, "config: %s", err)
			} else if err != nil {
				return failed(ctx, err)
			}
			bad := reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "expected text not found in the first %d bytes of the body", reach.MaxBytes)
			bad.Status = uint32(resp.StatusCode)
			return bad
		}
	}
	return reach.Good(resp.StatusCode, "the endpoint returned "+resp.Status)
}

var errEncoding = errors.New("expect_body supports only gzip and deflate; change the Accept-Encoding header")

// readBody returns the start of a body. It is decompressed if that is possible.
func readBody(resp *http.Response) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, reach.MaxBytes))
	var decoded io.Reader
	var invalid error
	switch strings.ToLower(resp.Header.Get("Content-Encoding")) {
	case "gzip", "x-gzip":
		decoded, invalid = gzip.NewReader(bytes.NewReader(body))
	case "deflate":
		decoded, invalid = zlib.NewReader(bytes.NewReader(body))
	case "br", "zstd":
		return body, cmp.Or(err, errEncoding)
	}
	if decoded == nil || invalid != nil {
		return body, err
	}
	body, invalid = io.ReadAll(io.LimitReader(decoded, reach.MaxBytes))
	return body, cmp.Or(err, invalid)
}

func good(code uint32, expect []uint32) bool {
	if len(expect) == 0 {
		return code >= 200 && code <= 399
	}
	return slices.Contains(expect, code)
}

// client makes a client for one check, whose connections end with life: the transport
// goes on with a handshake that nobody waits for any more. Nothing is kept for the next
// check, which may have another address behind the same name.
func (p Probe) client(life context.Context, c Config, address string, dialer reach.Dialer) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			DialContext: func(_ context.Context, _, to string) (net.Conn, error) {
				conn, err := dialer.Dial(life, to)
				if err == nil {
					context.AfterFunc(life, func() { _ = conn.Close() })
				}
				return conn, err
			},
			TLSClientConfig:        c.TLS.Client(address),
			DisableKeepAlives:      true,
			DisableCompression:     true,
			MaxResponseHeaderBytes: reach.MaxBytes,
		},
		CheckRedirect: func(next *http.Request, via []*http.Request) error {
			first := via[0]
			here := next.URL.Scheme == first.URL.Scheme &&
				(strings.EqualFold(next.URL.Host, first.URL.Host) || c.Host != "" && strings.EqualFold(next.URL.Host, c.Host))
			switch {
			case slices.Contains(c.ExpectStatus, uint32(next.Response.StatusCode)):
				return http.ErrUseLastResponse
			case len(via) > maxRedirects:
				return &redirect{text: fmt.Sprintf("more than %d redirects", maxRedirects)}
			case !here:
				return &redirect{text: "redirect to another origin is not followed; check a different path or add the redirect status to expect_status", elsewhere: true}
			}
			next.URL.Host, next.Host = first.URL.Host, c.Host
			maps.Copy(next.Header, first.Header) // net/http drops credentials if the redirect names c.Host
			return nil
		},
	}
}

// redirect is why a redirect was not followed.
type redirect struct {
	text      string
	elsewhere bool
}

func (r *redirect) Error() string { return r.text }

func failed(ctx context.Context, err error) *pluginv1.CheckReply {
	var where *redirect
	switch {
	case errors.As(err, &where) && where.elsewhere:
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_POLICY, "%s", where.text)
	case errors.As(err, &where):
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "%s", where.text)
	case errors.Is(err, http.ErrSchemeMismatch):
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_TLS, "the endpoint does not support TLS")
	}
	var u *url.Error
	if errors.As(err, &u) {
		err = u.Err
	}
	return reach.Failed(ctx, err)
}
