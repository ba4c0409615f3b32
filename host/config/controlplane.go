package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/units"
)

// ControlPlane is what the host lets its callers send and hold, workers and checkers
// above all.
type ControlPlane struct {
	TLSDisabled            bool   // no identities, and loopback alone
	TLSCert, TLSKey, TLSCA string // files of this host's identity; empty = those of IdentityDir, or its own

	MaxMessageBytes      int           // of one message received
	MaxConcurrentStreams int           // calls at once on one connection
	MaxStreamDuration    time.Duration // of a stream of a worker or checker
	MaxCheckClaim        int           // tasks that a checker holds at once
	MaxRuntimeCounters   int           // proxies that a worker owns

	KeepaliveTime    time.Duration // without a byte, until the host asks whether the peer is there
	KeepaliveTimeout time.Duration // for the answer
	KeepaliveMinTime time.Duration // that a peer waits between two such questions
}

// Bounds of the settings.
const (
	leastMessage = 64 << 10 // no outcome batch and no runtime report of defaults is cut
	mostMessage  = 4 << 20  // of reports of calls; nothing longer is ever taken
)

// otherNames are keys of the file that mean a setting with another key: of files that
// several programs read.
var otherNames = map[string]string{
	"store.url":                "store", // for those who write store as a mapping, with redis beside the URL
	"controlPlane.listen":      "grpc.listen",
	"controlPlane.trustDomain": "trust_domain",
}

// other is the name of a setting that a file uses beside the one that is written.
func other(key, written string) string {
	if written != key {
		return key
	}
	for name, of := range otherNames {
		if of == key {
			return name
		}
	}
	return key
}

// others are sections of the file that other programs read.
var others = map[string]bool{"gateway": true, "checker": true, "controlPlane.gatewayTLS": true, "controlPlane.checkerTLS": true}

// IsKey reports whether a dotted path is a setting or section of the file that the host
// shares with other programs.
func IsKey(path string) bool {
	settings, i := settingsByKey(), strings.LastIndexByte(path, '.')
	return slices.Contains(under(settings, path[:i+1]), path[i+1:])
}

func setMessageLimit(c *Config, v string) error {
	n, err := units.Size(v)
	if err != nil || n < leastMessage || n > mostMessage {
		return fmt.Errorf("must be between %d and %d bytes, got %q", leastMessage, mostMessage, short(v))
	}
	c.ControlPlane.MaxMessageBytes = int(n)
	return nil
}

// controlPlane lists the settings below controlPlane.
func controlPlane() []Setting {
	whole := func(at func(*ControlPlane) *int, least, most int) func(*Config, string) error {
		return func(c *Config, v string) error {
			n, err := strconv.Atoi(v)
			if err != nil || n < least || n > most {
				return fmt.Errorf("must be between %[2]d and %[3]d, got %[1]q", short(v), least, most)
			}
			*at(&c.ControlPlane) = n
			return nil
		}
	}
	lasting := func(at func(*ControlPlane) *time.Duration, least, most time.Duration) func(*Config, string) error {
		return duration(func(c *Config) *time.Duration { return at(&c.ControlPlane) }, least, most)
	}
	file := func(at func(*ControlPlane) *string) func(*Config, string) error {
		return text(func(c *Config) *string { return at(&c.ControlPlane) })
	}
	return []Setting{
		{Key: "controlPlane.tls.mode", Flag: "tls-mode", Default: "mtls", enum: true,
			Help: "mtls, or disabled (no TLS or authentication; grpc.listen and http.listen must be on loopback)",
			set: func(c *Config, v string) error {
				if v != "mtls" && v != "disabled" {
					return fmt.Errorf("must be mtls or disabled, got %q", short(v))
				}
				c.ControlPlane.TLSDisabled = v == "disabled"
				return nil
			}},
		{Key: "controlPlane.tls.cert", Flag: "tls-cert", Default: "", path: true,
			Help: "the host's PEM certificate, as an alternative to identity.dir; requires tls.key and tls.ca",
			set:  file(func(c *ControlPlane) *string { return &c.TLSCert })},
		{Key: "controlPlane.tls.key", Flag: "tls-key", Default: "", path: true,
			Help: "file (mode 0600) containing the host's PEM private key",
			set:  file(func(c *ControlPlane) *string { return &c.TLSKey })},
		{Key: "controlPlane.tls.ca", Flag: "tls-ca", Default: "", path: true,
			Help: "PEM CA bundle for verifying callers",
			set:  file(func(c *ControlPlane) *string { return &c.TLSCA })},
		{Key: "controlPlane.maxMessageBytes", Flag: "max-message-bytes", Default: "4194304",
			Help: "maximum size of a received message in bytes, 65536 to 4194304; some methods have lower limits",
			set:  setMessageLimit},
		{Key: "controlPlane.maxConcurrentStreams", Flag: "max-concurrent-streams", Default: "250",
			Help: "maximum concurrent calls per connection, 8 to 100000; clients queue the rest",
			set:  whole(func(c *ControlPlane) *int { return &c.MaxConcurrentStreams }, 8, 100_000)},
		{Key: "controlPlane.maxStreamDuration", Flag: "max-stream-duration", Default: "24h",
			Help: "maximum age of a worker or checker stream, 1s to 720h; it then closes with UNAVAILABLE and the client reconnects",
			set:  lasting(func(c *ControlPlane) *time.Duration { return &c.MaxStreamDuration }, time.Second, 720*time.Hour)},
		{Key: "controlPlane.maxCheckClaim", Flag: "max-check-claim", Default: strconv.Itoa(limits.CheckWindow),
			Help: "maximum tasks assigned to a checker at a time, 1 to 256",
			set:  whole(func(c *ControlPlane) *int { return &c.MaxCheckClaim }, 1, limits.CheckWindow)},
		{Key: "controlPlane.maxRuntimeCounters", Flag: "max-runtime-counters", Default: strconv.Itoa(limits.RuntimeCounters),
			Help: "maximum proxies assigned to a worker, 1 to 4096; must be the same on all hosts",
			set:  whole(func(c *ControlPlane) *int { return &c.MaxRuntimeCounters }, 1, limits.RuntimeCounters)},
		{Key: "controlPlane.keepalive.time", Flag: "keepalive-time", Default: "20s",
			Help: "idle time before a keepalive ping",
			set:  lasting(func(c *ControlPlane) *time.Duration { return &c.KeepaliveTime }, time.Second, time.Hour)},
		{Key: "controlPlane.keepalive.timeout", Flag: "keepalive-timeout", Default: "10s",
			Help: "timeout for a keepalive ping",
			set:  lasting(func(c *ControlPlane) *time.Duration { return &c.KeepaliveTimeout }, 100*time.Millisecond, time.Hour)},
		{Key: "controlPlane.keepalive.minTime", Flag: "keepalive-min-time", Default: "10s",
			Help: "minimum interval between client pings; clients that ping more often are disconnected",
			set:  lasting(func(c *ControlPlane) *time.Duration { return &c.KeepaliveMinTime }, 100*time.Millisecond, 15*time.Second)}, // clients here ask every 20 s
	}
}

// checkControlPlane judges what several of the settings say together.
func (c *Config) checkControlPlane(where func(key string) string) (problems []Problem) {
	add := func(key, format string, args ...any) {
		problems = append(problems, Problem{Where: where(key), Key: key, Text: fmt.Sprintf(format, args...)})
	}
	p := c.ControlPlane
	if p.TLSDisabled && !c.Dev && !loopback(c.GRPCListen) {
		add("controlPlane.tls.mode", "is disabled, so grpc.listen must be a loopback address such as 127.0.0.1:7600, got %q; override with grpc.plaintext", short(c.GRPCListen))
	}
	set := 0
	for _, name := range []string{p.TLSCert, p.TLSKey, p.TLSCA} {
		if name != "" {
			set++
		}
	}
	switch {
	case set == 0:
	case set < 3:
		add("controlPlane.tls.cert", "must be set together with controlPlane.tls.key and controlPlane.tls.ca")
	case c.IdentityDir != "":
		add("controlPlane.tls.cert", "cannot be combined with identity.dir; remove one of them")
	case c.Plaintext && !c.Dev:
		add("controlPlane.tls.cert", "cannot be combined with controlPlane.tls.mode disabled or grpc.plaintext; remove one of them")
	}
	return problems
}
