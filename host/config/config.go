// Package config loads and validates the host's configuration. It reports all errors together,
// each with its position, key and allowed values. dona-host calls it before starting anything,
// and package host passes the result to its components.
//
// [Settings] lists every setting; see docs/reference/configuration.md. A flag overrides the environment
// variable (DONA_ and the key in upper case, with underscores for dots), which overrides the
// file.
package config

import (
	"crypto/ed25519"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/store/redistarget"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

// Config is a checked configuration.
type Config struct {
	File            string // that it was loaded from; empty = none
	Dev             bool
	DataDir         string
	GRPCListen      string
	BootstrapListen string
	HTTPListen      string
	OpsListen       string // plaintext, on loopback; empty = none
	IdentityDir     string // with the host's own SVID; empty = the host issues it to itself
	Plaintext       bool   // gRPC without identities, and without --dev
	Caps            Caps   // none with dev
	ControlPlane    ControlPlane
	MemoryLimit     int64  // bytes; 0 = GOMEMLIMIT, or none
	DebugSocket     string // where pprof is served; empty = nowhere
	Environment     string // that workers and checkers have to be of; empty = that of the first one
	Store           string // "embedded", or a URL that Redis is parsed from
	Redis           redistarget.Target
	RedisReplicas   int  // that hard writes wait for
	ReplicationOnly bool // the operator accepts a Redis whose disk does not protect those writes
	TrustDomain     string
	AttestationKey  string        // file of the key that reports are signed with; empty = in DataDir
	AuditKeep       time.Duration // that entries stay in the store
	AuditMaxEntries uint64        // of a chain in the store; 0 = any number

	AuditSummaryInterval time.Duration
	AuditMaxBytes        uint64        // of all chains in the store; 0 = unlimited
	AuditExpireAfter     time.Duration // 0 = never
	GRPCAdvertise        string        // address for other hosts; empty = derived from GRPCListen

	LogLevel string
	LogJSON  bool

	NotificationsFile  string // empty = none
	MetricsMaxServices int

	RolesFile    string   // maps SPIFFE IDs to roles; empty = none
	AllowedHosts []string // lower case
	Kubernetes   Kubernetes

	Heartbeat    time.Duration // that endpoints are told
	RestartGrace time.Duration // longest wait for remembered endpoints after a start

	Identities      bool // this host issues them: always without dev, with it when bootstrap.listen is set
	SVIDTTL         time.Duration
	SVIDMinTTL      time.Duration
	HostKeys        bool   // makes keys for workloads that send no request
	CACert, CAKey   string // files of the authority; empty = one of the data directory
	NextCACert      string // the CA to rotate to
	NextCAKey       string
	BootstrapPublic bool // the bootstrap listener may be on another address than loopback

	BootstrapTLSOnly bool          // the bootstrap listener rejects plaintext
	OperatorTTL      time.Duration // of admin SVIDs
	RenewGrace       time.Duration // how long an expired SVID can be renewed
	SANs             []string      // DNS names and IP addresses of the host's own certificate
	WorkloadAPI      bool          // the host's identity comes from SPIFFE_ENDPOINT_SOCKET

	CheckInterval time.Duration // between two checks of an endpoint that is well
	CheckTimeout  time.Duration // of one check

	PoolLists   string // directory of lists of proxies; empty = none
	PoolSecrets string // directory of credentials; empty = none
	PoolTokens  string // file of who may extract over HTTP; empty = only who has an identity

	PoolStoreNames bool // of sites and clients, in the traffic totals and bans

	PluginKeysFile string
	PluginKeys     []ed25519.PublicKey // from PluginKeysFile; none turns cluster plugins off

	PluginDir     string
	Attach        map[string]string // sockets by "<kind>/<name>", of plugins that others have started
	PluginRunDir  string
	PluginBackoff Backoff
	Plugins       map[string]Plugin // by "<kind>/<name>"

	PluginIdleTimeout time.Duration // 0 = never

	Warnings []Problem // about values that are valid but probably unintended
}

// Caps bound what is open on the gRPC listener at once. 0 is no bound.
type Caps struct {
	Connections        int
	ConnectionsPerPeer int
	StreamsPerPeer     int
}

// Backoff bounds the wait before a plugin is started again.
type Backoff struct {
	Min, Max time.Duration
}

// Plugin configures how the host runs one plugin.
type Plugin struct {
	Required       bool              // the host is not ready without it
	Env            map[string]string // added to the plugin's environment
	Deadline       time.Duration     // cap of its calls; 0 = the kind's default
	MaxConcurrency int               // calls at once; 0 = what the plugin says
	AddressSpace   uint64            // bytes that it may have mapped; 0 = no limit

	Restricted      bool // with less than the host's user may do
	OverrideBuiltin bool // a file of the plugin directory runs in place of the built-in

	EnvFrom   map[string]Secret // the entries of env that are references
	Secrets   map[string]Secret // for references in writeOnly fields
	ReadPaths []string          // readable in restricted mode, and among the host's own files
	Servers   []PluginServer    // of the built-in HTTP analysis providers
}

// Setting is one row of the table.
type Setting struct {
	Key     string // in the file, dots for nesting
	Flag    string // without dashes; empty = no flag
	Default string
	Help    string
	Bool    bool

	list bool // the file may give a sequence, which set receives comma-separated
	path bool // ~ and variables are expanded
	enum bool // set receives lower case
	set  func(c *Config, value string) error
}

// Env is the setting's environment variable.
func (s Setting) Env() string {
	name := s.Flag
	if name == "" {
		name = s.Key
	}
	return "DONA_" + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(name))
}

const (
	plaintextWords = "anyone-who-connects-is-an-operator"
	maxSocketPath  = 107 // the system's bound
)

var trustDomain = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9]([a-z0-9._-]{0,253}[a-z0-9])?$`) })

// Settings lists every setting but those of single plugins.
func Settings() []Setting {
	return append([]Setting{
		{Key: "dev", Flag: "dev", Default: "false", Bool: true,
			Help: "development mode: loopback only, plaintext, no authentication, gRPC reflection",
			set:  boolean(func(c *Config) *bool { return &c.Dev })},
		{Key: "data_dir", Flag: "data-dir", Default: "./.dona", path: true,
			Help: "directory for the embedded store, keys and audit archives; created with mode 0700",
			set:  text(func(c *Config) *string { return &c.DataDir })},
		{Key: "grpc.listen", Flag: "grpc-listen", Default: "127.0.0.1:7600",
			Help: "listen address for the gRPC API",
			set:  address(func(c *Config) *string { return &c.GRPCListen })},
		{Key: "bootstrap.listen", Flag: "bootstrap-listen", Default: "127.0.0.1:7601",
			Help: "listen address for exchanging bootstrap tokens for SVIDs; with --dev, disabled unless set",
			set:  address(func(c *Config) *string { return &c.BootstrapListen })},
		{Key: "bootstrap.reach", Flag: "bootstrap-reach", Default: "loopback", enum: true,
			Help: "loopback (TLS or plaintext), tls (any address, TLS only) or plaintext-over-the-network (insecure: tokens can be intercepted)",
			set: func(c *Config, v string) error {
				switch v {
				case "loopback", "tls", "plaintext-over-the-network":
					c.BootstrapPublic, c.BootstrapTLSOnly = v != "loopback", v == "tls"
					return nil
				}
				return fmt.Errorf("must be loopback, tls or plaintext-over-the-network, got %q", short(v))
			}},
		{Key: "http.listen", Flag: "http-listen", Default: "127.0.0.1:7602",
			Help: "listen address for the HTTP API, /metrics, /healthz and /readyz (HTTPS; HTTP with --dev)",
			set:  address(func(c *Config) *string { return &c.HTTPListen })},
		{Key: "http.ops_listen", Flag: "http-ops-listen", Default: "",
			Help: "additional plain HTTP loopback address for /metrics, /healthz, /readyz and extraction",
			set: func(c *Config, v string) error {
				if v == "" {
					c.OpsListen = ""
					return nil
				}
				if err := address(func(c *Config) *string { return &c.OpsListen })(c, v); err != nil || loopback(v) {
					return err
				}
				return fmt.Errorf("must be a loopback address such as 127.0.0.1:7603 because it is plaintext, got %q", short(v))
			}},
		{Key: "identity.dir", Flag: "identity-dir", Default: "", path: true,
			Help: "directory with the host's cert.pem, key.pem and bundle.pem, reloaded on change; ignored with --dev",
			set:  text(func(c *Config) *string { return &c.IdentityDir })},
		{Key: "environment", Flag: "environment", Default: "",
			Help: "environment required of workers and checkers (first path segment of their SPIFFE IDs); if unset, that of the first one",
			set: func(c *Config, v string) error {
				if err := limits.OptionalName(v); err != nil {
					return err
				}
				c.Environment = v
				return nil
			}},
		{Key: "grpc.plaintext", Flag: "grpc-plaintext", Default: "never", enum: true,
			Help: "never, or anyone-who-connects-is-an-operator (insecure: disables TLS and authentication; proxy credentials are still sent only over loopback)",
			set: func(c *Config, v string) error {
				if v != "never" && v != plaintextWords {
					return fmt.Errorf("must be never or %[2]s, got %[1]q", short(v), plaintextWords)
				}
				c.Plaintext = v == plaintextWords
				return nil
			}},
		{Key: "grpc.max_connections", Flag: "grpc-max-connections", Default: "16384",
			Help: "maximum open connections; unlimited if 0 or with --dev",
			set:  number(func(c *Config) *int { return &c.Caps.Connections }, 1<<20)},
		{Key: "grpc.max_connections_per_peer", Flag: "grpc-max-connections-per-peer", Default: "64",
			Help: "maximum open connections per identity and address; unlimited if 0 or with --dev",
			set:  number(func(c *Config) *int { return &c.Caps.ConnectionsPerPeer }, 1<<20)},
		{Key: "grpc.max_streams_per_peer", Flag: "grpc-max-streams-per-peer", Default: "1024",
			Help: "maximum concurrent calls per identity and address; unlimited if 0 or with --dev",
			set:  number(func(c *Config) *int { return &c.Caps.StreamsPerPeer }, 1<<20)},
		{Key: "memory.limit", Flag: "memory-limit", Default: "",
			Help: "memory limit in MiB or GiB, such as 512MiB; load is shed at 80, 90 and 95 %; defaults to GOMEMLIMIT, if set",
			set: func(c *Config, v string) (err error) {
				c.MemoryLimit, err = size(v)
				return err
			}},
		{Key: "debug.socket", Flag: "debug-socket", Default: "", path: true,
			Help: "Unix socket (mode 0600) that serves Go profiles (net/http/pprof)",
			set: func(c *Config, v string) error {
				if len(v) > maxSocketPath || strings.ContainsAny(v, "\n\x00") {
					return fmt.Errorf("must be a path of at most %[2]d bytes without line breaks, got %[1]q", short(v), maxSocketPath)
				}
				c.DebugSocket = v
				return nil
			}},
		{Key: "store", Flag: "store", Default: "embedded",
			Help: "storage backend: embedded, or a Redis URL such as redis://host:port/db",
			set:  setStore},
		{Key: "store.redis.cluster", Flag: "redis-cluster", Default: "default",
			Help: "namespace on the Redis server; hosts with the same name share their data",
			set:  text(func(c *Config) *string { return &c.Redis.Cluster })},
		{Key: "store.redis.replicas", Flag: "redis-replicas", Default: "0",
			Help: "replicas that must confirm a durable write; set to the total replica count on every host",
			set: func(c *Config, v string) error {
				n, err := strconv.Atoi(v)
				if err != nil || n < 0 || n > redistarget.MaxReplicas {
					return fmt.Errorf("must be between 0 and %[2]d, got %[1]q", short(v), redistarget.MaxReplicas)
				}
				c.RedisReplicas = n
				return nil
			}},
		{Key: "store.redis.replication_only", Flag: "redis-replication-only", Default: "false", Bool: true,
			Help: "accept a Redis without a synchronous append-only file, whose replicas alone protect the data; audited",
			set:  boolean(func(c *Config) *bool { return &c.ReplicationOnly })},
		{Key: "store.redis.password_file", Flag: "redis-password-file", Default: "", path: true,
			Help: "file containing the Redis password",
			set:  text(func(c *Config) *string { return &c.Redis.PasswordFile })},
		{Key: "store.redis.sentinel_password_file", Flag: "redis-sentinel-password-file", Default: "", path: true,
			Help: "file containing the Sentinel password",
			set:  text(func(c *Config) *string { return &c.Redis.SentinelPasswordFile })},
		{Key: "store.redis.sentinel_user", Flag: "redis-sentinel-user", Default: "",
			Help: "ACL user for the Sentinels; their default user if unset",
			set:  text(func(c *Config) *string { return &c.Redis.SentinelUser })},
		{Key: "store.redis.cert_file", Flag: "redis-cert-file", Default: "", path: true,
			Help: "PEM client certificate for Redis and Sentinels; requires rediss",
			set:  text(func(c *Config) *string { return &c.Redis.CertFile })},
		{Key: "store.redis.key_file", Flag: "redis-key-file", Default: "", path: true,
			Help: "PEM private key of store.redis.cert_file",
			set:  text(func(c *Config) *string { return &c.Redis.KeyFile })},
		{Key: "store.redis.ca_file", Flag: "redis-ca-file", Default: "", path: true,
			Help: "PEM CA certificates for verifying the Redis server; requires rediss",
			set:  text(func(c *Config) *string { return &c.Redis.CAFile })},
		{Key: "store.redis.server_name", Flag: "redis-server-name", Default: "",
			Help: "expected name in the Redis server's certificate, if it differs from the store URL",
			set:  text(func(c *Config) *string { return &c.Redis.ServerName })},
		{Key: "trust_domain", Flag: "trust-domain", Default: "dona.local",
			Help: "SPIFFE trust domain; also part of each audit chain's initial hash",
			set: func(c *Config, v string) error {
				if !trustDomain().MatchString(v) {
					return fmt.Errorf("must be 1 to 255 characters from a-z, 0-9 and ._-, got %q", short(v))
				}
				c.TrustDomain = v
				return nil
			}},
		{Key: "audit.key_file", Flag: "attestation-key", Default: "", path: true,
			Help: "file (mode 0600) containing the attestation signing key; if unset, attestation.key is generated in the data directory",
			set:  text(func(c *Config) *string { return &c.AttestationKey })},
		{Key: "audit.keep", Flag: "audit-keep", Default: "2160h",
			Help: "how long audit entries stay in the store before they are archived to segment files in the data directory",
			set:  duration(func(c *Config) *time.Duration { return &c.AuditKeep }, time.Minute, 87_600*time.Hour)},
		{Key: "audit.maxEntries", Flag: "audit-max-entries", Default: "1000000",
			Help: "maximum audit entries per chain in the store; older ones are archived; unlimited if 0",
			set: func(c *Config, v string) error {
				n, err := strconv.ParseUint(v, 10, 63)
				if err != nil || n > 0 && n < 100 {
					return fmt.Errorf("must be 0 or at least 100, got %q", short(v))
				}
				c.AuditMaxEntries = n
				return nil
			}},
		{Key: "log.level", Flag: "log-level", Default: "info", enum: true,
			Help: "trace, debug, info, warn or error; above debug, each message about an unavailable store is logged at most every 30 s",
			set: func(c *Config, v string) error {
				switch v {
				case "trace", "debug", "info", "warn", "error":
					c.LogLevel = v
					return nil
				}
				return fmt.Errorf("must be trace, debug, info, warn or error, got %q", short(v))
			}},
		{Key: "log.json", Flag: "log-json", Default: "false", Bool: true,
			Help: "write logs as JSON",
			set:  boolean(func(c *Config) *bool { return &c.LogJSON })},
		{Key: "session.heartbeat", Flag: "heartbeat", Default: "5s",
			Help: "endpoint heartbeat interval; an endpoint expires after three missed heartbeats",
			set:  duration(func(c *Config) *time.Duration { return &c.Heartbeat }, 50*time.Millisecond, time.Minute)},
		{Key: "session.restart_grace", Flag: "restart-grace", Default: "10s",
			Help: "maximum time after startup to wait for known endpoints to reconnect",
			set:  duration(func(c *Config) *time.Duration { return &c.RestartGrace }, 0, 5*time.Minute)},
		{Key: "checks.interval", Flag: "check-interval", Default: "30s",
			Help: "health check interval; a third of this for suspect endpoints, up to ten times this for ejected ones",
			set:  duration(func(c *Config) *time.Duration { return &c.CheckInterval }, 100*time.Millisecond, time.Hour)},
		{Key: "checks.timeout", Flag: "check-timeout", Default: "5s",
			Help: "health check timeout",
			set:  duration(func(c *Config) *time.Duration { return &c.CheckTimeout }, 10*time.Millisecond, time.Minute)},
		{Key: "pool.lists_dir", Flag: "pool-lists-dir", Default: "", path: true,
			Help: "root directory for upstream proxy lists; file sources are disabled if unset",
			set:  text(func(c *Config) *string { return &c.PoolLists })},
		{Key: "pool.secrets_dir", Flag: "pool-secrets-dir", Default: "", path: true,
			Help: "root directory for secretRef file:NAME credentials (mode 0600); only env:NAME works if unset",
			set:  text(func(c *Config) *string { return &c.PoolSecrets })},
		{Key: "pool.store_names", Flag: "pool-store-names", Default: "true", Bool: true,
			Help: "keep the names of sites and clients in a pool's traffic totals, bans and metrics; set it alike on every host",
			set:  boolean(func(c *Config) *bool { return &c.PoolStoreNames })},
		{Key: "pool.tokens_file", Flag: "pool-tokens-file", Default: "", path: true,
			Help: "file (mode 0600) with a name:sha256 line per bearer token for HTTP extraction; reloaded on change",
			set:  text(func(c *Config) *string { return &c.PoolTokens })},
		{Key: "identity.ttl", Flag: "identity-ttl", Default: "1h",
			Help: "SVID lifetime, except for admins",
			set:  duration(func(c *Config) *time.Duration { return &c.SVIDTTL }, time.Second, 24*time.Hour)},
		{Key: "identity.minTTL", Flag: "identity-min-ttl", Default: "5m",
			Help: "minimum SVID lifetime; issuance fails if the CA expires sooner",
			set:  duration(func(c *Config) *time.Duration { return &c.SVIDMinTTL }, time.Second, 24*time.Hour)},
		{Key: "identity.host_keys", Flag: "identity-host-keys", Default: "false", Bool: true,
			Help: "generate a private key for a workload that sends no CSR; the key is sent over the network",
			set:  boolean(func(c *Config) *bool { return &c.HostKeys })},
		{Key: "identity.ca_cert", Flag: "identity-ca-cert", Default: "", path: true,
			Help: "PEM CA certificate, followed by its issuers if it is an intermediate; if unset, a CA is generated in the data directory",
			set:  text(func(c *Config) *string { return &c.CACert })},
		{Key: "identity.ca_key", Flag: "identity-ca-key", Default: "", path: true,
			Help: "file (mode 0600) containing the PEM CA key",
			set:  text(func(c *Config) *string { return &c.CAKey })},
		{Key: "plugins.dir", Flag: "plugin-dir", Default: "", path: true,
			Help: "directory for external plugins and plugins.lock; with --dev, it defaults to plugins in the data directory, and unpinned plugins also run",
			set:  text(func(c *Config) *string { return &c.PluginDir })},
		{Key: "plugins.signing_keys_file", Flag: "plugin-signing-keys-file", Default: "", path: true,
			Help: "PEM file of the Ed25519 public keys that may sign cluster plugins; defaults to ca/plugin-signing.pub in the data directory, which dona-host init writes; without keys, this host runs none",
			set:  text(func(c *Config) *string { return &c.PluginKeysFile })},
		{Key: "plugins.run_dir", Flag: "plugin-run-dir", Default: "", path: true,
			Help: "private directory (absolute path, at most 53 bytes) for plugin sockets and script copies; defaults to one in TMPDIR, or in /dev/shm if that is read-only",
			set:  text(func(c *Config) *string { return &c.PluginRunDir })},
		{Key: "plugins.attach", Flag: "attach", Default: "",
			Help: "comma-separated KIND/NAME=SOCKET of plugins started with --attach, such as in a debugger; requires --dev",
			set:  attach},
		{Key: "plugins.idle_timeout", Flag: "plugins-idle-timeout", Default: "1m",
			Help: "stop the process of a built-in plugin that has had no call for this long; 0s keeps it running",
			set:  duration(func(c *Config) *time.Duration { return &c.PluginIdleTimeout }, 0, 24*time.Hour)},
		{Key: "plugins.backoff.min", Flag: "plugins-backoff-min", Default: "250ms",
			Help: "minimum delay before restarting a plugin",
			set:  duration(func(c *Config) *time.Duration { return &c.PluginBackoff.Min }, 10*time.Millisecond, time.Hour)},
		{Key: "plugins.backoff.max", Flag: "plugins-backoff-max", Default: "1m",
			Help: "maximum delay before restarting a plugin",
			set:  duration(func(c *Config) *time.Duration { return &c.PluginBackoff.Max }, 10*time.Millisecond, time.Hour)},
	}, slices.Concat(auditSettings(), accessSettings(), kubernetesSettings(), monitoringSettings(), identitySettings(), controlPlane())...)
}

// Defaults returns the configuration of a host that is told nothing.
func Defaults() *Config {
	c := &Config{Plugins: map[string]Plugin{}}
	for _, s := range Settings() {
		if err := s.set(c, s.Default); err != nil {
			panic(fmt.Sprintf("config: default of %s: %v", s.Key, err)) // a wrong table, found by any test
		}
	}
	return c
}

// check judges what only several settings together show.
func (c *Config) check(where func(key string) string) (problems []Problem) {
	add := func(key, format string, args ...any) {
		problems = append(problems, Problem{Where: where(key), Key: key, Text: fmt.Sprintf(format, args...)})
	}
	if c.Dev {
		c.Caps = Caps{}
	}
	if c.Plaintext && !c.Dev && !loopback(c.HTTPListen) {
		add("http.listen", "must be a loopback address because the host has no certificate with grpc.plaintext, got %q", short(c.HTTPListen))
	}
	if c.Plaintext && c.IdentityDir != "" {
		add("grpc.plaintext", "cannot be combined with identity.dir")
	}
	for key, listen := range map[string]string{"grpc.listen": c.GRPCListen, "http.listen": c.HTTPListen} {
		if c.Dev && !loopback(listen) {
			add(key, "must be a loopback address such as 127.0.0.1:7600 in dev mode, got %q", short(listen))
		}
	}
	if c.GRPCListen == c.HTTPListen && !strings.HasSuffix(c.GRPCListen, ":0") {
		add("http.listen", "%q is also used by grpc.listen; choose a different port", short(c.HTTPListen))
	}
	problems = append(problems, c.checkIdentities(where)...)
	problems = append(problems, c.checkControlPlane(where)...)
	if c.PluginBackoff.Min > c.PluginBackoff.Max {
		add("plugins.backoff.min", "must not exceed plugins.backoff.max (%[2]s), got %[1]s", c.PluginBackoff.Min, c.PluginBackoff.Max)
	}
	if len(c.Attach) > 0 && !c.Dev {
		add("plugins.attach", "requires dev mode because attached plugins are not verified")
	}
	if c.PluginDir != "" {
		switch info, err := os.Stat(c.PluginDir); {
		case err != nil:
			add("plugins.dir", "cannot use %q: %s; create the directory or remove the setting", short(c.PluginDir), unwrapped(err))
		case !info.IsDir():
			add("plugins.dir", "%q is not a directory", short(c.PluginDir))
		}
	}
	if where("plugins.signing_keys_file") == "default" {
		generated := filepath.Join(c.DataDir, signingkey.TrustedFile)
		if _, err := os.Stat(generated); err == nil {
			c.PluginKeysFile = generated
		}
	}
	var err error
	if c.PluginKeys, err = lock.ReadPublicKeys(c.PluginKeysFile); err != nil {
		add("plugins.signing_keys_file", "%s", err)
	}
	if c.AttestationKey != "" {
		if _, err := os.Stat(c.AttestationKey); err != nil {
			add("audit.key_file", "cannot use %q: %s; specify the key shared by this store's hosts, or remove the setting", short(c.AttestationKey), unwrapped(err))
		}
	}
	problems = append(problems, c.checkStore(where)...)
	if c.DataDir == "" || strings.ContainsAny(c.DataDir, "\n\x00") {
		add("data_dir", "must be a path without line breaks, got %q", short(c.DataDir))
	}
	return problems
}

// checkStore judges the settings of a shared store; without one, there must be
// none.
func (c *Config) checkStore(where func(key string) string) (problems []Problem) {
	if c.Store != "embedded" {
		if err := c.Redis.Check(); err != nil {
			key, text, _ := strings.Cut(err.Error(), ": ")
			problems = append(problems, Problem{Where: where(key), Key: key, Text: text})
		}
		if key := "store.redis.replication_only"; c.ReplicationOnly && c.RedisReplicas == 0 {
			problems = append(problems, Problem{Where: where(key), Key: key, Text: "requires a replica; set store.redis.replicas to the number of replicas"})
		}
		return problems
	}
	for _, s := range Settings() {
		if strings.HasPrefix(s.Key, "store.redis.") && where(s.Key) != "default" {
			problems = append(problems, Problem{Where: where(s.Key), Key: s.Key, Text: "is set, but store is embedded; set store to a Redis URL"})
		}
	}
	return problems
}
