package settings

import (
	"cmp"
	"crypto/rand"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/internal/text/units"
)

const (
	defaultCluster  = "default"
	devControlPlane = "127.0.0.1:7600"
)

// devMode parses -dev and applies its default address.
func (g *given) devMode() (bool, error) {
	dev, err := units.Bool(cmp.Or(g.dev, "false"))
	if err != nil {
		return false, startup.Usagef("-dev must be true or false, got %.40q", g.dev)
	}
	if dev {
		g.ControlPlane = cmp.Or(g.ControlPlane, devControlPlane)
	}
	return dev, nil
}

// defaultIDs fills in missing IDs. The worker ID survives a restart, so that the gateway
// keeps its proxies.
func (g *given) defaultIDs(control *startup.ControlPlane) error {
	g.ClusterID, g.InstanceID = cmp.Or(g.ClusterID, defaultCluster), cmp.Or(g.InstanceID, rand.Text())
	if g.WorkerID != "" {
		return nil
	}
	if !control.Plain {
		return control.Identify(&g.WorkerID, &g.InstanceID)
	}
	// Plaintext implies one machine, on which the listen address is unique.
	host, port, _ := net.SplitHostPort(g.Listen) // validated later
	g.WorkerID = "gateway-" + port
	if port == "0" {
		g.WorkerID = "gateway-pid" + strconv.Itoa(os.Getpid())
	} else if host != "" && host != "127.0.0.1" {
		g.WorkerID += "-" + strings.NewReplacer(":", "_", "%", "_").Replace(host)
	}
	return nil
}
