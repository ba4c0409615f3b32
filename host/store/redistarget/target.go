// Package redistarget parses and validates the address and credentials of a Redis
// store. The configuration loader and the Redis store both use it; it does not import
// the Redis client, so that programs that only read configuration do not link it.
package redistarget

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// MaxReplicas limits the number of replicas that must confirm a durable write.
const MaxReplicas = 16

// Kind is the deployment type, which determines how the master is found.
type Kind int

const (
	Standalone Kind = iota // one address
	Sentinel               // the master that the Sentinels report
	Cluster                // the master of our keys' slot
)

// A Target is a Redis deployment and the settings for connecting to it.
type Target struct {
	Kind    Kind
	Addrs   []string // host:port of the server, the Sentinels or some nodes
	Master  string   // Sentinel: the master's name
	DB      int      // 0 in a Cluster
	User    string   // ACL user; empty: the default user
	TLS     bool
	Cluster string // hash tag of all keys; hosts with the same name share their data

	PasswordFile         string // read again for each connection
	SentinelPasswordFile string // as PasswordFile, for the Sentinels
	CAFile               string // TLS: CAs that verify the server; empty: the system's
	ServerName           string // TLS: the name in the server's certificate; empty: the address
	CertFile, KeyFile    string // TLS: the client certificate; read again for each connection
	SentinelUser         string // ACL user on the Sentinels; empty: the default user
}

const urlForms = "redis://[user@]host[:port][/db], redis+sentinel://[user@]host:port,host:port/master[/db] or redis+cluster://[user@]host:port,host:port; rediss for TLS"

var clusterName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
var name = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`) }) // of a user or a master
var hostName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9._-]{0,251}[A-Za-z0-9_])?$`) })

// ParseURL parses the forms
//
//	redis://[user@]host[:port][/db]
//	redis+sentinel://[user@]host:port,host:port/master[/db]
//	redis+cluster://[user@]host:port,host:port
//
// and the same with rediss, for TLS. The ports default to 6379, and 26379 for
// Sentinels. A password is rejected, because it belongs in a file. The error is
// meant to follow "store: " and contains nothing that could be a secret.
func ParseURL(text string) (Target, error) {
	bad := func(format string, args ...any) (Target, error) {
		return Target{}, fmt.Errorf(format, args...)
	}
	scheme, rest, ok := strings.Cut(text, "://")
	if !ok {
		return bad("is not a URL; expected %s", urlForms)
	}
	t := Target{Cluster: "default"}
	port := "6379"
	switch strings.TrimPrefix(strings.TrimPrefix(scheme, "rediss"), "redis") {
	case "":
	case "+sentinel":
		t.Kind, port = Sentinel, "26379"
	case "+cluster":
		t.Kind = Cluster
	default:
		return bad("unknown scheme %.32q; expected %s", scheme, urlForms)
	}
	t.TLS = strings.HasPrefix(scheme, "rediss")
	if !strings.HasPrefix(scheme, "redis") {
		return bad("unknown scheme %.32q; expected %s", scheme, urlForms)
	}
	if strings.ContainsAny(rest, "?#") {
		return bad("must not have a query or a fragment; expected %s; set other options under store.redis", urlForms)
	}
	hosts, path, hasPath := strings.Cut(rest, "/")
	if at := strings.LastIndexByte(hosts, '@'); at >= 0 {
		user, _, password := strings.Cut(hosts[:at], ":")
		if password {
			return bad("must not contain a password, which logs and process lists would expose; put it in a file with mode 0600 and set store.redis.password_file")
		}
		if !name().MatchString(user) {
			return bad("user must be 1 to 128 characters from letters, digits and ._-; expected %s", urlForms)
		}
		t.User, hosts = user, hosts[at+1:]
	}
	for _, host := range strings.Split(hosts, ",") {
		addr, err := address(host, port)
		if err != nil {
			return bad("address %.64q %w; expected %s", host, err, urlForms)
		}
		t.Addrs = append(t.Addrs, addr)
	}
	if t.Kind == Standalone && len(t.Addrs) != 1 {
		return bad("has %d addresses, but a standalone server has only one; expected %s", len(t.Addrs), urlForms)
	}
	if t.Kind == Sentinel {
		t.Master, path, hasPath = strings.Cut(path, "/")
		if !name().MatchString(t.Master) {
			return bad("master %.64q is not a valid Sentinel master name; expected %s", t.Master, urlForms)
		}
	}
	if !hasPath || path == "" {
		return t, nil
	}
	db, err := strconv.Atoi(path)
	if err != nil || db < 0 || db > 1<<20 {
		return bad("database %.32q is not a number; expected %s", path, urlForms)
	}
	if t.Kind == Cluster && db != 0 {
		return bad("database %d: a Cluster supports only database 0", db)
	}
	t.DB = db
	return t, nil
}

// address checks host, host:port, [ipv6] or [ipv6]:port.
func address(text, port string) (string, error) {
	host := text
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		host = text[1 : len(text)-1]
	} else if strings.Contains(text, ":") {
		var err error
		if host, port, err = net.SplitHostPort(text); err != nil {
			return "", errors.New("is not host:port")
		}
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return "", errors.New("must have a port between 1 and 65535")
	}
	if _, err := netip.ParseAddr(host); err != nil && !hostName().MatchString(host) || strings.Contains(host, "%") {
		return "", errors.New("has no host name or IP address")
	}
	return net.JoinHostPort(host, port), nil
}

// Check validates the settings other than the URL, and reads the files that they
// name. The error begins with the setting's key.
func (t *Target) Check() error {
	switch {
	case len(t.Addrs) == 0:
		return fmt.Errorf("store: has no address; expected %s", urlForms)
	case !clusterName.MatchString(t.Cluster):
		return fmt.Errorf("store.redis.cluster: must be 1 to 63 characters from a-z, 0-9 and -, got %.64q", t.Cluster)
	case !t.TLS && t.CAFile != "":
		return errors.New("store.redis.ca_file: requires TLS; use rediss:// in store")
	case !t.TLS && t.ServerName != "":
		return errors.New("store.redis.server_name: requires TLS; use rediss:// in store")
	case t.CertFile != "" && t.KeyFile == "":
		return errors.New("store.redis.key_file: is required with store.redis.cert_file")
	case t.CertFile == "" && t.KeyFile != "":
		return errors.New("store.redis.cert_file: is required with store.redis.key_file")
	case !t.TLS && t.CertFile != "":
		return errors.New("store.redis.cert_file: requires TLS; use rediss:// in store")
	case t.SentinelUser != "" && t.Kind != Sentinel:
		return errors.New("store.redis.sentinel_user: is set, but store is not a Sentinel URL")
	case t.SentinelUser != "" && t.SentinelPasswordFile == "":
		return errors.New("store.redis.sentinel_password_file: is required with store.redis.sentinel_user")
	case t.User != "" && t.PasswordFile == "":
		return fmt.Errorf("store.redis.password_file: is required because the store URL specifies the user %.64q", t.User)
	case t.SentinelPasswordFile != "" && t.Kind != Sentinel:
		return errors.New("store.redis.sentinel_password_file: is set, but store is not a Sentinel URL")
	}
	if _, err := TLSConfig(t); err != nil {
		return err
	}
	if _, err := ReadPassword("store.redis.password_file", t.PasswordFile); err != nil {
		return err
	}
	_, err := ReadPassword("store.redis.sentinel_password_file", t.SentinelPasswordFile)
	return err
}

// String returns the target's URL, which contains no secrets.
func (t *Target) String() string {
	scheme := "redis"
	if t.TLS {
		scheme = "rediss"
	}
	hosts := strings.Join(t.Addrs, ",")
	if t.User != "" {
		hosts = t.User + "@" + hosts
	}
	switch t.Kind {
	case Sentinel:
		return fmt.Sprintf("%s+sentinel://%s/%s/%d", scheme, hosts, t.Master, t.DB)
	case Cluster:
		return fmt.Sprintf("%s+cluster://%s", scheme, hosts)
	}
	return fmt.Sprintf("%s://%s/%d", scheme, hosts, t.DB)
}
