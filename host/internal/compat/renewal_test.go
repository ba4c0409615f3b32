//go:build compat

package compat

import (
	"os"
	"testing"
	"time"
)

// TestReleasedGatewayOutlivesItsCertificate checks that a gateway still applies changes
// after the certificate of its first connection has expired.
func TestReleasedGatewayOutlivesItsCertificate(t *testing.T) {
	t.Parallel()
	const ttl = 8 * time.Second
	d := newDeployment(t, "embedded")
	config, err := os.ReadFile(d.path("host/dona.yaml"))
	must(t, err)
	d.write("host/dona.yaml", string(config)+"identity: {minTTL: 1s, ttl: "+ttl.String()+"}\n")
	d.startHost(current)
	d.configurePool()
	sockets, err := os.MkdirTemp("", "agent") // t.TempDir is too long for a socket
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(sockets) })
	d.enroll("--path prod/worker/gw-1", "gateway")
	d.start(current.program("dona"), "svid", "agent", "--socket", sockets+"/s", "--out", d.path("gateway"))
	gateway := d.startGateway(released)
	d.checkGateway(gateway)
	time.Sleep(ttl)
	d.checkGateway(gateway)
}
