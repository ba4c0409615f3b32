package config

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"
)

const maxSANs = 100

var dnsName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(\*\.)?([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)
})

func identitySettings() []Setting {
	return []Setting{
		{Key: "identity.sans", Flag: "identity-sans", Default: "", list: true,
			Help: "DNS names and IP addresses for the host's certificate, as a list or comma-separated; 127.0.0.1 and ::1 are always included",
			set:  setSANs},
		{Key: "identity.operator_ttl", Flag: "identity-operator-ttl", Default: "168h",
			Help: "lifetime of admin SVIDs, at most 2160h",
			set:  duration(func(c *Config) *time.Duration { return &c.OperatorTTL }, time.Second, 2160*time.Hour)},
		{Key: "identity.renew_grace", Flag: "identity-renew-grace", Default: "24h",
			Help: "how long after its expiry a workload, worker or checker can renew its SVID, at most 720h; 0s disables this",
			set:  duration(func(c *Config) *time.Duration { return &c.RenewGrace }, 0, 720*time.Hour)},
		{Key: "identity.next_ca_cert", Flag: "identity-next-ca-cert", Default: "", path: true,
			Help: "PEM certificate chain of the CA that dona svid ca prepare --existing rotates to",
			set:  text(func(c *Config) *string { return &c.NextCACert })},
		{Key: "identity.next_ca_key", Flag: "identity-next-ca-key", Default: "", path: true,
			Help: "file containing that CA's PEM key",
			set:  text(func(c *Config) *string { return &c.NextCAKey })},
		{Key: "identity.workload_api", Flag: "identity-workload-api", Default: "false", Bool: true,
			Help: "get the host's SVID and trust bundle from the SPIFFE Workload API at SPIFFE_ENDPOINT_SOCKET; ignored with --dev",
			set:  boolean(func(c *Config) *bool { return &c.WorkloadAPI })},
	}
}

func setSANs(c *Config, list string) error {
	sans := []string{"127.0.0.1", "::1"}
	for name := range strings.SplitSeq(list, ",") {
		name = strings.ToLower(strings.TrimSpace(name))
		ip, err := netip.ParseAddr(name)
		switch {
		case name == "" || slices.Contains(sans, name):
			continue
		case len(sans) == maxSANs:
			return fmt.Errorf("must have at most %d names", maxSANs)
		case err == nil && ip.Zone() == "" && !ip.IsUnspecified():
		case !strings.ContainsAny(name, ".:"):
			return fmt.Errorf("must be an IP address or a DNS name with a dot, got %q; single-label names are reserved for workload certificates", short(name))
		case len(name) > 253 || !dnsName().MatchString(name):
			return fmt.Errorf("must be a DNS name or IP address that clients connect to, without a scheme or port, got %q", short(name))
		}
		sans = append(sans, name)
	}
	c.SANs = sans
	return nil
}

// checkIdentities judges the settings of what is issued and where.
func (c *Config) checkIdentities(where func(key string) string) (problems []Problem) {
	add := func(key, format string, args ...any) {
		problems = append(problems, Problem{Where: where(key), Key: key, Text: fmt.Sprintf(format, args...)})
	}
	if c.Identities {
		if !c.BootstrapPublic && !loopback(c.BootstrapListen) {
			add("bootstrap.listen", "must be a loopback address such as 127.0.0.1:7601 because it accepts plaintext, got %q; set bootstrap.reach to tls", short(c.BootstrapListen))
		}
		for key, other := range map[string]string{"grpc.listen": c.GRPCListen, "http.listen": c.HTTPListen} {
			if c.BootstrapListen == other && !strings.HasSuffix(other, ":0") {
				add("bootstrap.listen", "%q is also used by %s; choose a different port", short(c.BootstrapListen), key)
			}
		}
	}
	if c.BootstrapTLSOnly && (c.Dev || c.Plaintext) && c.Identities {
		add("bootstrap.reach", "cannot be tls, because a host in dev or plaintext mode has no certificate")
	}
	if c.Kubernetes.AccountsFile != "" && (!c.Identities || c.BootstrapPublic && !c.BootstrapTLSOnly) {
		add("kubernetes.accounts_file", "requires bootstrap.listen, with bootstrap.reach set to tls or loopback")
	}
	if c.WorkloadAPI && (c.IdentityDir != "" || c.ControlPlane.TLSCert != "" || c.Plaintext) {
		add("identity.workload_api", "cannot be combined with identity.dir, controlPlane.tls.cert or plaintext mode")
	}
	if c.OperatorTTL <= c.SVIDMinTTL {
		add("identity.operator_ttl", "must be more than identity.minTTL (%[2]s), got %[1]s", c.OperatorTTL, c.SVIDMinTTL)
	}
	if c.SVIDTTL < c.SVIDMinTTL {
		add("identity.ttl", "must be at least identity.minTTL (%[2]s), got %[1]s", c.SVIDTTL, c.SVIDMinTTL)
	}
	if (c.NextCACert == "") != (c.NextCAKey == "") {
		add("identity.next_ca_cert", "must be set together with identity.next_ca_key")
	}
	if (c.CACert == "") != (c.CAKey == "") {
		add("identity.ca_cert", "must be set together with identity.ca_key")
	}
	return problems
}

// joinSequence turns a sequence of scalars into one comma-separated scalar, and returns
// any other node unchanged.
func joinSequence(n *yaml.Node) *yaml.Node {
	if n.Kind != yaml.SequenceNode {
		return n
	}
	var items []string
	for _, item := range n.Content {
		if item.Kind != yaml.ScalarNode {
			return n
		}
		items = append(items, item.Value)
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: strings.Join(items, ","), Line: n.Line, Column: n.Column}
}
