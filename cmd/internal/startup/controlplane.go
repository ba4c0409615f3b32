package startup

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/internal/svid/spiffesocket"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// A ControlPlane is what a file says of the connection to the control plane: whether it is
// plaintext, and where this program's identity lies. The files are read anew for each
// connection, so that they can be replaced while it runs: a ControlPlane is a source of
// go-spiffe.
type ControlPlane struct {
	Plain         bool
	Key           string // of the identity: gatewayTLS or checkerTLS
	Kind          string // worker or checker
	cert, key, ca string
	tokenFile     string
	agent         *spiffesocket.Source // instead of the files; open until the process exits
}

// Fields reads controlPlane in the file called name.
func (c *ControlPlane) Fields(name string) func(strict.Value) {
	fields := strict.Fields{
		"tls": Shared(strict.Fields{"mode": func(v strict.Value) { c.Plain = v.Enum("mtls", "disabled") == 1 }}),
	}
	fields[c.Key] = func(v strict.Value) {
		v.Fields(strict.Fields{"cert": Path(name, &c.cert), "key": Path(name, &c.key), "ca": Path(name, &c.ca), "tokenFile": Path(name, &c.tokenFile)})
	}
	return Shared(fields)
}

// Check reads the files once. If none are configured, it waits for an SVID from
// SPIFFE_ENDPOINT_SOCKET.
func (c *ControlPlane) Check() error {
	at := "controlPlane." + c.Key
	if c.Plain {
		return nil
	}
	if socket := os.Getenv(spiffesocket.Env); socket != "" && c.cert+c.key+c.ca == "" {
		var err error
		c.agent, err = spiffesocket.Open(socket, spiffesocket.StartupWait, func(id spiffeid.ID) bool {
			return strings.Contains(id.Path(), "/"+c.Kind+"/")
		})
		return err
	}
	if c.cert == "" || c.key == "" || c.ca == "" {
		return errors.New(at + ": cert, key and ca are required in the -config file, unless SPIFFE_ENDPOINT_SOCKET is set; for a local control plane without mTLS, set controlPlane.tls.mode to disabled")
	}
	if c.renewableDir() != "" {
		return nil
	}
	if c.tokenFile != "" {
		return errors.New(at + ".tokenFile requires cert, key and ca to be the files of a directory from dona svid issue")
	}
	s, err := c.GetX509SVID()
	if err != nil {
		return fmt.Errorf("%s.cert and key: %w", at, err)
	}
	if _, err := c.GetX509BundleForTrustDomain(s.ID.TrustDomain()); err != nil {
		return fmt.Errorf("%s.ca: %w", at, err)
	}
	return nil
}

// Addresses splits a list of addresses of the control plane. In plaintext they have to be
// on loopback.
func (c *ControlPlane) Addresses(list string) (addresses []string, err error) {
	var wrong []error
	for address := range strings.SplitSeq(list, ",") {
		address = strings.TrimSpace(address)
		host, _, err := net.SplitHostPort(address)
		switch {
		case err != nil:
			wrong = append(wrong, Usagef("-control-plane must be a comma-separated list of host:port addresses, got %.80q", address))
		case c.Plain && !Loopback(host):
			wrong = append(wrong, fmt.Errorf("control plane %.80s is not on loopback and controlPlane.tls.mode is disabled, which would expose proxy credentials; set it to mtls", address))
		}
		addresses = append(addresses, address)
	}
	return addresses, errors.Join(wrong...)
}

// Identify takes the logical id, and unless there is one the instance's, from the
// certificate.
func (c *ControlPlane) Identify(id, instance *string) error {
	if c.Plain {
		return Usagef("-auto-identity requires a %[1]s certificate, but controlPlane.tls.mode is disabled; set it to mtls, or pass -%[1]s-id and -instance-id", c.Kind)
	}
	found, err := c.id()
	if err != nil {
		return Usagef("-auto-identity: %w", err)
	}
	if *id != "" && *id != found {
		return Usagef("-auto-identity found %[1]s %[2]s in the certificate, but -%[1]s-id is %.80[3]q; omit one of the flags", c.Kind, found, *id)
	}
	*id = found
	if *instance == "" {
		*instance = found
	}
	return nil
}

// id is whom the certificate is of: it has exactly one URI that ends in /<kind>/<id>.
func (c *ControlPlane) id() (string, error) {
	if c.agent != nil {
		return c.idIn(c.agent.ID().String(), []*url.URL{c.agent.ID().URL()})
	}
	text, err := textfile.ReadPEM(c.cert)
	if err != nil {
		return "", err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return "", fmt.Errorf("%s contains no certificate", c.cert)
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return "", fmt.Errorf("%s: %w", c.cert, err)
	}
	return c.idIn(c.cert, leaf.URIs)
}

func (c *ControlPlane) idIn(source string, uris []*url.URL) (string, error) {
	var ids []string
	for _, uri := range uris {
		parts := strings.Split(strings.TrimPrefix(uri.Path, "/"), "/")
		if uri.Scheme == "spiffe" && len(parts) == 3 && parts[1] == c.Kind && !slices.Contains(parts, "") {
			ids = append(ids, parts[2])
		}
	}
	if len(ids) != 1 {
		return "", fmt.Errorf("%[1]s has %[2]d URIs of the form spiffe://<trust domain>/<environment>/%[3]s/<%[3]s id>; exactly one is required", source, len(ids), c.Kind)
	}
	return ids[0], nil
}

// GetX509SVID implements x509svid.Source.
func (c *ControlPlane) GetX509SVID() (*x509svid.SVID, error) {
	if c.agent != nil {
		return c.agent.GetX509SVID()
	}
	const maxPEM = 1 << 20
	cert, err := secretfile.ReadPublic(c.cert, maxPEM)
	if err != nil {
		return nil, err
	}
	key, err := secretfile.ReadKey(c.key, maxPEM)
	if err != nil {
		return nil, err
	}
	return x509svid.Parse(cert, svid.ToPKCS8(key))
}

// GetX509BundleForTrustDomain implements x509bundle.Source.
func (c *ControlPlane) GetX509BundleForTrustDomain(domain spiffeid.TrustDomain) (*x509bundle.Bundle, error) {
	if c.agent != nil {
		return c.agent.GetX509BundleForTrustDomain(domain)
	}
	text, err := textfile.ReadPEM(c.ca)
	if err != nil {
		return nil, err
	}
	return x509bundle.Parse(domain, text)
}
