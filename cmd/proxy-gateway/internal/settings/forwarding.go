package settings

import (
	"cmp"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/units"
)

const (
	maxRetries  = 10
	maxFailures = 1000
	maxEjection = 24 * time.Hour
	disabled    = -1 // where 0 would select the default
)

// Forwarding holds the optional features of the data path. Zero selects the default, except for Sessions.
type Forwarding struct {
	SOCKSListen string
	AccessLog   string // a file, or "-" for standard output
	Sessions    bool
	Ejection    outlier.Config
	BanScope    string

	TLSCert, TLSKey string // files for the HTTP listener; empty = plaintext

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

var banScopes = []string{forward.ScopeRouting, forward.ScopeSite}

func (f *file) readBanScope(v strict.Value) {
	if i := v.Enum(banScopes...); i >= 0 {
		f.BanScope = banScopes[i]
	}
}

func (f *file) readTLS(name string, v strict.Value) {
	v.NotEmpty("cert", "key")
	v.Fields(strict.Fields{"cert": startup.Path(name, &f.TLSCert), "key": startup.Path(name, &f.TLSKey)}, "cert", "key")
	if f.TLSCert == "" && f.TLSKey == "" {
		v.Refuse("must name the files cert and key")
	}
}

// mergeForwarding applies the flags over the file and validates the result.
func (g *given) mergeForwarding(f *file) (err error) {
	socks, accessLog := cmp.Or(g.SOCKSListen, f.SOCKSListen), cmp.Or(g.AccessLog, f.AccessLog)
	flags := g.Forwarding
	g.Forwarding = f.Forwarding
	g.SOCKSListen, g.AccessLog, g.BanScope = socks, accessLog, cmp.Or(flags.BanScope, f.BanScope)
	g.TLSCert, g.TLSKey = cmp.Or(flags.TLSCert, f.TLSCert), cmp.Or(flags.TLSKey, f.TLSKey)
	switch {
	case g.BanScope != "" && !slices.Contains(banScopes, g.BanScope):
		return startup.Usagef("-ban-scope must be site or routing, got %.40q", g.BanScope)
	case (g.TLSCert == "") != (g.TLSKey == ""):
		return startup.Usagef("-tls-cert and -tls-key must be used together")
	}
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
