package host

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	client "github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/shared/textfile"
)

// runningAddress returns the gRPC address of the host that runs on dataDir, or "".
func runningAddress(dataDir string) string {
	var announced struct{ GRPC string }
	text, err := textfile.ReadRaw(filepath.Join(dataDir, "host.json"))
	if err != nil || json.Unmarshal(text, &announced) != nil {
		return ""
	}
	address := announced.GRPC
	if ip, port, _ := net.SplitHostPort(address); net.ParseIP(ip).IsUnspecified() {
		address = net.JoinHostPort("127.0.0.1", port)
	}
	conn, err := net.DialTimeout("tcp", address, 5*time.Second) // a killed host leaves the file behind
	if err != nil {
		return ""
	}
	_ = conn.Close()
	return address
}

// recoverOperator gets an operator's identity from the running host, authenticating
// with the CA key. The host audits it and enforces the revocation list.
func recoverOperator(ctx context.Context, c *config.Config, address, name string) (*Operator, error) {
	id, err := identity.ParsePath(c.TrustDomain, "admin/"+name)
	if err != nil {
		return nil, fmt.Errorf("the operator's name %w", err)
	}
	given, next, err := configuredCAs(c)
	if err != nil {
		return nil, err
	}
	proofs, bundle, err := identity.RecoverySVIDs(id, c.DataDir, given, next)
	if err != nil {
		return nil, err
	}
	var svid *client.SVID
	for _, proof := range proofs {
		source := struct {
			*x509svid.SVID
			*x509bundle.Bundle
		}{proof, bundle}
		if svid, err = client.Renew(ctx, address, source); err == nil {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("the running host did not issue %s: %w; to recover as another operator, use --name", id, err)
	}
	o := &Operator{ID: id.String(), Expires: svid.Expires()}
	if o.Cert, o.Key, err = svid.X509.Marshal(); err != nil {
		return nil, err
	}
	o.Bundle, err = svid.Bundle.Marshal()
	return o, err
}
