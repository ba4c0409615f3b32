package systest

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// Cluster is a set of hosts with mTLS on one Redis server.
type Cluster struct {
	*System
	Redis    *Redis
	Hosts    []*Host
	Admin    string // the operator's identity directory
	Bundle   string // the trust bundle file
	Operator *Link  // used by Dona
	relayed  bool
	storeURL func(host string) string // only from StartClusterAt
}

// StartCluster starts Redis and the named hosts as the operations guide does.
// settings is YAML that is appended to each host's generated configuration.
func (s *System) StartCluster(settings string, names ...string) *Cluster {
	s.t.Helper()
	return s.startCluster(&Cluster{Redis: s.StartRedis()}, settings, names)
}

// StartRelayedCluster is StartCluster with each host's Store and Peers relays, for tests that
// cut those connections. Relays run in the test's process, so a busy test makes the store time out.
func (s *System) StartRelayedCluster(settings string, names ...string) *Cluster {
	s.t.Helper()
	return s.startCluster(&Cluster{Redis: s.StartRedis(), relayed: true}, settings, names)
}

// StartClusterOn is StartCluster on a running server, or for one host with the embedded store
// if redis is nil.
func (s *System) StartClusterOn(redis *Redis, settings string, names ...string) *Cluster {
	s.t.Helper()
	return s.startCluster(&Cluster{Redis: redis}, settings, names)
}

// StartClusterAt is StartCluster on a running store without a password, such as a group of
// Sentinels. storeURL returns its URL for each host.
func (s *System) StartClusterAt(storeURL func(host string) string, settings string, names ...string) *Cluster {
	s.t.Helper()
	return s.startCluster(&Cluster{storeURL: storeURL}, settings, names)
}

func (s *System) startCluster(c *Cluster, settings string, names []string) *Cluster {
	s.t.Helper()
	c.System = s
	c.Admin = s.Path(names[0], "admin/operator")
	c.Bundle = filepath.Join(c.Admin, "bundle.pem")
	for _, name := range names {
		c.Hosts = append(c.Hosts, c.startHost(name, settings))
	}
	c.Operator = c.Link()
	return c
}

var replicasSetting = regexp.MustCompile(`(?m)^store\.redis\.replicas: (\d+)$`)

func (c *Cluster) startHost(name, settings string) *Host {
	c.t.Helper()
	h := c.newHost(name)
	h.Config = c.Path(name, "dona.yaml")
	args := []string{"init", c.Path(name), "--grpc-listen", h.GRPC, "--bootstrap-listen", h.Bootstrap, "--http-listen", h.HTTP}
	if c.Redis != nil {
		store, advertised := c.Redis.Address, h.GRPC
		if c.relayed {
			h.Store, h.Peers = c.Relay(store), c.Relay(advertised)
			store, advertised = h.Store.Address, h.Peers.Address
		}
		h.Flags = []string{"--grpc-advertise", advertised}
		args = append(args, "--store", "redis://"+store, "--redis-password-file", c.Write(name+".password", RedisPassword))
	}
	if c.storeURL != nil {
		h.Flags = []string{"--grpc-advertise", h.GRPC}
		args = append(args, "--store", c.storeURL(name))
	}
	if line := replicasSetting.FindStringSubmatch(settings); line != nil { // init rejects too few
		args, settings = append(args, "--redis-replicas", line[1]), strings.Replace(settings, line[0], "", 1)
	}
	if len(c.Hosts) > 0 {
		args = append(args, "--join", c.Hosts[0].DataDir)
	}
	_, err := c.Run(c.Program("dona-host"), args...)
	Must(c.t, err)
	generated, err := os.ReadFile(h.Config)
	Must(c.t, err)
	Must(c.t, os.WriteFile(h.Config, append(generated, settings...), 0o600))
	h.Launch()

	admin, err := svidfile.Open(c.Admin, svidfile.Options{})
	Must(c.t, err)
	c.t.Cleanup(func() { _ = admin.Close() })
	h.Conn = h.DialTLS(identity.ClientTLS(admin))
	Eventually(c.t, func() error {
		if exited, how := h.Exited(); exited {
			c.t.Fatalf("%s exited: %s", name, how)
		}
		_, err := donav1.NewControlPlaneClient(h.Conn).ListServices(c.t.Context(), &donav1.ListServicesRequest{})
		return err
	})
	return h
}

// Link is one machine's connection to the cluster: a relay to each listener, in
// the order of Cluster.Hosts.
type Link struct {
	GRPC      []*Relay
	Bootstrap []*Relay
}

// Link starts the relays of a new link.
func (c *Cluster) Link() *Link {
	c.t.Helper()
	l := &Link{}
	for _, h := range c.Hosts {
		l.GRPC = append(l.GRPC, c.Relay(h.GRPC))
		l.Bootstrap = append(l.Bootstrap, c.Relay(h.Bootstrap))
	}
	return l
}

// Hosts returns the value of --host.
func (l *Link) Hosts() string { return addresses(l.GRPC) }

// Env returns the variables that make a program use this link.
func (l *Link) Env() []string {
	return []string{"DONA_HOST=" + l.Hosts(), "DONA_BOOTSTRAP=" + addresses(l.Bootstrap)}
}

func addresses(relays []*Relay) string {
	var all []string
	for _, r := range relays {
		all = append(all, r.Address)
	}
	return strings.Join(all, ",")
}

// Dona runs the CLI as the operator. The command is split at spaces, and args are
// appended unchanged.
func (c *Cluster) Dona(command string, args ...string) ([]byte, error) {
	global := []string{"--host", c.Operator.Hosts(), "--identity", c.Admin}
	return c.Run(c.Program("dona"), append(append(global, strings.Fields(command)...), args...)...)
}

// MustDona runs an idempotent command that must succeed.
func (c *Cluster) MustDona(command string, args ...string) (out []byte) {
	c.t.Helper()
	Settle(c.t, func() (err error) {
		out, err = c.Dona("--timeout "+Patience.String()+" "+command, args...)
		return err
	})
	return out
}

// Enroll issues an identity such as svc/web with a single-use token, and returns
// its directory.
func (c *Cluster) Enroll(name, path string) string {
	c.t.Helper()
	subject := "--path " + path
	if service, ok := strings.CutPrefix(path, "svc/"); ok {
		subject = "--service " + service
	}
	dir := c.Path(name + ".id")
	Settle(c.t, func() error {
		var created struct{ Token string }
		Must(c.t, json.Unmarshal(c.MustDona("--json svid token create "+subject), &created))
		_, err := c.Run(c.Program("dona"), "svid", "issue", "--bootstrap", c.Hosts[0].Bootstrap,
			"--ca-file", c.Bundle, "--token", created.Token, "--out", dir, "--timeout", Patience.String())
		return err
	})
	return dir
}

// Certificate reads the leaf certificate in an identity directory.
func Certificate(dir string) (*x509.Certificate, error) {
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
	return pair.Leaf, err
}
