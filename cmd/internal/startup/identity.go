package startup

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/cmd/internal/tokenfile"
	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/internal/svid/svidmetric"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// Identity is the identity of a running gateway or checker. The zero value has none.
type Identity struct{ Source identity.Source }

// Register exports the certificate's expiry.
func (i Identity) Register(registry prometheus.Registerer) {
	if i.Source != nil {
		registry.MustRegister(svidmetric.Expiry(i.Source))
	}
}

// Close stops the renewals.
func (i Identity) Close() {
	if r, ok := i.Source.(*identity.Rotating); ok {
		r.Close()
	}
}

// Open starts renewing the identity at hosts if it is a directory from dona svid issue,
// even if it has expired. Any other identity is left to its issuer.
func (c *ControlPlane) Open(hosts string, log *slog.Logger) (Identity, error) {
	dir := c.renewableDir()
	if dir == "" {
		return Identity{c}, nil
	}
	config := identity.Config{Hosts: hosts, Bootstrap: os.Getenv("DONA_BOOTSTRAP"), CAFile: c.ca, Dir: dir, AllowExpired: true, Log: log}
	for address := range strings.SplitSeq(config.Bootstrap, ",") {
		if _, _, err := net.SplitHostPort(strings.TrimSpace(address)); err != nil && config.Bootstrap != "" {
			return Identity{}, fmt.Errorf("DONA_BOOTSTRAP must be a comma-separated list of host:port addresses, got %.80q", address)
		}
	}
	if c.tokenFile != "" {
		config.Token = func(context.Context) (string, error) { return tokenfile.Read(c.tokenFile) }
	}
	rotating, err := identity.NewRotating(context.Background(), config)
	if err != nil {
		return Identity{}, err
	}
	return Identity{rotating}, nil
}

// renewableDir returns the directory of the identity if a host issued it and its files
// have the standard names, or "".
func (c *ControlPlane) renewableDir() string {
	dir := filepath.Dir(c.cert)
	for name, path := range map[string]string{svidfile.CertFile: c.cert, svidfile.KeyFile: c.key, svidfile.BundleFile: c.ca} {
		if filepath.Clean(path) != filepath.Join(dir, name) {
			return ""
		}
	}
	files, err := svidfile.Open(dir, svidfile.Options{AllowExpired: true})
	if err != nil {
		return ""
	}
	defer func() { _ = files.Close() }()
	if own, err := files.GetX509SVID(); err != nil || !svid.IssuedByHost(own.Certificates[0]) {
		return ""
	}
	return dir
}
