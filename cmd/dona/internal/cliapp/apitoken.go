package cliapp

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"regexp"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// defaultHTTPSHost is where API tokens go; the gRPC listener requires a certificate.
const defaultHTTPSHost = "127.0.0.1:7602"

const reverseProxyAdvice = "A reverse proxy must forward gRPC over HTTP/2; in nginx, enable http2 and use grpc_pass instead of proxy_pass"

var apiTokenForm = regexp.MustCompile(`^donaapi_[0-9a-f]{16}_\w+$`)

// bearerToken sends an API token with every call.
type bearerToken string

func (b bearerToken) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

func (bearerToken) RequireTransportSecurity() bool { return true }

// apiToken returns the token to use, if any. Flags take precedence over variables, and
// DONA_API_TOKEN over DONA_IDENTITY.
func (a *App) apiToken() (bearerToken, error) {
	text, from := a.Getenv("DONA_API_TOKEN"), "DONA_API_TOKEN"
	switch {
	case a.apiTokenFile != "" && a.Identity != "":
		return "", Usagef("--api-token-file cannot be combined with --identity")
	case a.apiTokenFile != "":
		data, err := secretfile.Read(a.apiTokenFile, 1<<10)
		if err != nil {
			return "", Configf("--api-token-file: %v", err)
		}
		text, from = string(data), "--api-token-file"
	case text == "" || a.Identity != "":
		return "", nil
	}
	text = textfile.Trim(text)
	if !apiTokenForm.MatchString(text) {
		return "", Configf("%s must contain one API token (donaapi_...) in UTF-8; create one with \"dona token create\"", from)
	}
	return bearerToken(text), nil
}

// authenticate chooses between an API token, an identity and plaintext.
func (a *App) authenticate(c *Conn) (creds credentials.TransportCredentials, perCall grpc.DialOption, err error) {
	token, err := a.apiToken()
	if err != nil {
		return nil, nil, err
	}
	if token == "" {
		creds, c.release, err = a.Credentials()
		return creds, grpc.EmptyDialOption{}, err
	}
	c.release, c.withToken = func() {}, true
	c.Target = cmp.Or(a.Host, a.Getenv("DONA_HOST"), defaultHTTPSHost)
	var roots *x509.CertPool // nil selects the system's
	if file := cmp.Or(a.CAFile, a.Getenv("DONA_CA_FILE")); file != "" {
		pem, err := secretfile.ReadPublic(file, 4<<20)
		if err != nil {
			return nil, nil, Configf("CA file: %v", err)
		}
		if roots = x509.NewCertPool(); !roots.AppendCertsFromPEM(pem) {
			return nil, nil, Configf("CA file: %s contains no PEM certificate", file)
		}
	}
	return credentials.NewTLS(&tls.Config{RootCAs: roots, VerifyConnection: rejectWorkload}), grpc.WithPerRPCCredentials(token), nil
}

// rejectWorkload keeps the token from a workload whose service is named like the host.
func rejectWorkload(state tls.ConnectionState) error {
	for _, id := range state.PeerCertificates[0].URIs {
		if id.Scheme == "spiffe" && strings.HasPrefix(id.Path, "/svc/") {
			return fmt.Errorf("the server is the workload %s, not a host", id)
		}
	}
	return nil
}

// tokenAdvice explains a failed connection with an API token. The caller holds c.mu.
func (c *Conn) tokenAdvice() string {
	if text := fmt.Sprint(c.handshakeErr); strings.Contains(text, "no application protocol") || strings.Contains(text, "ALPN") {
		return fmt.Sprintf("the server at %s does not offer HTTP/2. %s", c.Target, reverseProxyAdvice)
	}
	if c.handshakeErr != nil {
		return fmt.Sprintf("TLS handshake with %s failed (%v); an API token requires HTTPS, the host's CA in --ca-file or DONA_CA_FILE, and an address that its certificate lists", c.Target, c.handshakeErr)
	}
	_, port, _ := net.SplitHostPort(defaultHTTPSHost)
	return fmt.Sprintf("the server at %s does not accept API tokens; set --host or DONA_HOST to the host's HTTPS listener (http.listen, port %s by default)", c.Target, port)
}
