package settings

import (
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/clients"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// Bounds of the file.
const (
	maxClients = 10_000
	maxTime    = 30 * 24 * time.Hour
	maxNumber  = 1 << 24
)

// file is what the file says.
type file struct {
	control startup.ControlPlane
	listen  string
	anybody bool
	clients []clients.Client
	limits  forward.Limits
	drain   time.Duration
	allow   []target.Class
	roots   string
	Forwarding
}

// readFile reads a file, none when it has no name.
func readFile(name string, dev bool) (*file, error) {
	f := &file{control: startup.ControlPlane{Key: "gatewayTLS", Kind: "worker"}, drain: defaultDrain}
	f.Sessions = true
	err := startup.ReadFile(name, strict.Fields{
		"controlPlane": f.control.Fields(name),
		"gateway": func(v strict.Value) {
			v.NotEmpty("clients", "tls")
			v.Fields(strict.Fields{
				"listen":  func(v strict.Value) { v.String(&f.listen, nil) },
				"anybody": func(v strict.Value) { v.Bool(&f.anybody) },
				"upstreams": func(v strict.Value) {
					v.NotEmpty("ca")
					v.Fields(strict.Fields{"ca": startup.Path(name, &f.roots), "allow": f.readClasses})
				},
				"clients":     func(v strict.Value) { f.readClients(name, v) },
				"limits":      f.readLimits,
				"retries":     f.readRetries,
				"ejection":    f.readEjection,
				"banScope":    f.readBanScope,
				"tls":         func(v strict.Value) { f.readTLS(name, v) },
				"socksListen": func(v strict.Value) { v.String(&f.SOCKSListen, nil) },
				"sessions":    func(v strict.Value) { v.Bool(&f.Sessions) },
				"accessLog":   func(v strict.Value) { f.readAccessLog(name, v) },
			})
		},
	})
	if err != nil {
		return nil, err
	}
	if dev {
		f.control.Plain, f.allow = true, append(f.allow, target.Loopback)
	}
	return f, f.control.Check()
}

func (f *file) readClients(name string, v strict.Value) {
	seen := map[string]bool{}
	v.Items(maxClients, func(_ int, item strict.Value) {
		var c clients.Client
		item.Fields(strict.Fields{
			"name": func(v strict.Value) {
				v.String(&c.Name, nil)
				switch {
				case c.Name == "" || strings.ContainsAny(c.Name, ":\x00\r\n") || len(c.Name) > 128:
					v.Refuse("must be 1 to 128 bytes without a colon, got %s", limits.Quote(c.Name))
				case seen[c.Name]:
					v.Refuse("must be unique, got %s twice", limits.Quote(c.Name))
				}
				seen[c.Name] = true
			},
			"passwordFile": startup.Path(name, &c.PasswordFile),
		}, "name", "passwordFile")
		f.clients = append(f.clients, c)
	})
}

// classes are those that an upstream proxy's address has only where that is allowed in
// words.
var classes = []target.Class{target.Loopback, target.LinkLocal, target.Metadata, target.Multicast, target.Reserved}

func (f *file) readClasses(v strict.Value) {
	words := make([]string, len(classes))
	for i, c := range classes {
		words[i] = c.String()
	}
	v.Items(len(classes), func(_ int, item strict.Value) {
		if i := item.Enum(words...); i >= 0 {
			f.allow = append(f.allow, classes[i])
		}
	})
}

func (f *file) readLimits(v strict.Value) {
	duration := func(to *time.Duration) func(strict.Value) {
		return func(v strict.Value) { v.Duration(to, time.Nanosecond, maxTime) }
	}
	number := func(to *int) func(strict.Value) {
		return func(v strict.Value) {
			var n uint32
			v.Uint(&n, 1, maxNumber)
			*to = int(n)
		}
	}
	l := &f.limits
	v.Fields(strict.Fields{
		"headers": duration(&l.Headers), "idle": duration(&l.Idle), "tunnel": duration(&l.Total), "halfClose": duration(&l.HalfClose),
		"resolve": duration(&l.Resolve), "continue": duration(&l.Continue), "drain": duration(&f.drain), "idleUpstream": duration(&l.IdleUpstream),
		"dial": duration(&f.DialTimeout), "handshake": duration(&f.HandshakeTimeout), "response": duration(&l.Response),
		"connections": number(&l.Connections), "waiting": number(&l.Waiting), "idlePerProxy": number(&l.IdlePerProxy),
	})
}
