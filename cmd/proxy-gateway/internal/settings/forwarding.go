package settings

import (
	"cmp"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	"github.com/dodona-project/dodona/host/config/strict"
	"github.com/dodona-project/dodona/sdk/shared/units"
)

const (
	maxRetries  = 10
	maxFailures = 1000
	maxEjection = 24 * time.Hour
	disabled    = -1 // where 0 would select the default
)

// Forwarding holds the optional features of the data path. Zero selects the default.
type Forwarding struct {
	SOCKSListen string
	AccessLog   string // a file, or "-" for standard output
	Sessions    bool
	Ejection    outlier.Config

	DialTimeout, HandshakeTimeout time.Duration
}

func (f *file) readRetries(v strict.Value) {
	var n uint32
	v.Uint(&n, 0, maxRetries)
	f.limits.Retries = cmp.Or(int(n), disabled)
}

func (f *file) readAccessLog(name string, v strict.Value) {
	v.String(&f.AccessLog, nil)
	if f.AccessLog != "" && f.AccessLog != "-" && !filepath.IsAbs(f.AccessLog) {
		f.AccessLog = filepath.Join(filepath.Dir(name), f.AccessLog)
	}
}

func (f *file) readEjection(v strict.Value) {
	e := &f.Ejection
	var failures uint32
	v.Fields(strict.Fields{
		"failures":    func(v strict.Value) { v.Uint(&failures, 1, maxFailures) },
		"duration":    func(v strict.Value) { v.Duration(&e.Duration, time.Millisecond, maxEjection) },
		"maxDuration": func(v strict.Value) { v.Duration(&e.MaxDuration, time.Millisecond, maxEjection) },
		"maxPercent": func(v strict.Value) {
			v.Percent(&e.MaxPercent, 0, 100)
			e.MaxPercent = cmp.Or(e.MaxPercent, disabled)
		},
	})
	e.Failures = int(failures)
	if e.MaxDuration > 0 && e.MaxDuration < e.Duration {
		v.Refuse("maxDuration must be at least duration (%v), got %v", e.Duration, e.MaxDuration)
	}
}

// mergeForwarding applies the flags over the file and validates the result.
func (g *given) mergeForwarding(f *file) (err error) {
	socks, accessLog := cmp.Or(g.SOCKSListen, f.SOCKSListen), cmp.Or(g.AccessLog, f.AccessLog)
	g.Forwarding = f.Forwarding
	g.SOCKSListen, g.AccessLog = socks, accessLog
	if g.sessions != "" {
		if g.Sessions, err = units.Bool(g.sessions); err != nil {
			return startup.Usagef("-sessions must be true or false, got %.40q", g.sessions)
		}
	}
	if err := startup.Listen("socks-listen", socks); err != nil || socks == "" {
		return err
	}
	switch host, port, _ := net.SplitHostPort(socks); {
	case port != "0" && (socks == g.Listen || socks == g.AdminListen):
		return startup.Usagef("-socks-listen must differ from -listen and -admin-listen, got %s", socks)
	case !startup.Loopback(host) && len(g.Clients) == 0 && !f.anybody:
		return unauthenticated("socks-listen", socks)
	}
	return nil
}

func unauthenticated(flag, address string) error {
	return fmt.Errorf("-%s %s is not a loopback address and gateway.clients is empty; add clients, or set gateway.anybody to true to allow unauthenticated access", flag, address)
}
