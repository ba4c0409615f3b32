package proxycmd

import (
	"cmp"
	"net"
	"net/http"
	"net/mail"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/crypto/acme"
	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/autotls"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/sitefile"
	"github.com/dodona-project/dodona/cmd/internal/certfile"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona"
)

// proxyFlags are the flags of dona proxy. resolve validates them and completes config.
type proxyFlags struct {
	enroll workload.TokenFlags

	config    proxy.Config
	acme      autotls.Config
	automatic bool // the certificates come from an ACME CA
	cache     dona.Option

	listen, metricsListen, takeover     string
	redirectListen, accessLog           string
	caller, region, zone, cacheDir      string
	cert, key                           string
	upstreamCA, upstreamName            string
	upstreamTLS, upstreamSPIFFE         bool
	unitHeader, unitCookie              string
	forwardUnit                         bool
	attributeHeaders, attributeCookies  []string
	trusted, failures, successes, joins []string
	join                                map[string]string // addresses by service
	streamGrace                         time.Duration
	outliers, stickyReplica             bool
}

func (f *proxyFlags) add(fs *pflag.FlagSet) {
	c := &f.config
	fs.StringVar(&f.listen, "listen", "", "address to accept requests on, such as 127.0.0.1:8080 (required without socket activation)")
	fs.StringVar(&c.Ingress.Service, "service", "", "send every request to this service (default: route by the ingress rules)")
	fs.StringVar(&c.Sites, "sites", "", "`FILE` with more host names, each optionally followed by its service; reloaded on change")
	fs.StringArrayVar(&f.joins, "join", nil, "also listen as `SERVICE=ADDR`, which dona-kube adds to the Kubernetes Service during a canary; repeatable")
	fs.StringVar(&f.caller, "caller", "", "the proxy's own service name, for sharing rules (default: the identity's service, else "+proxyCaller+")")
	fs.StringVar(&f.region, "region", "", "region that the proxy runs in, for boundaries and sharing rules")
	fs.StringVar(&f.zone, "zone", "", "zone that the proxy runs in, for strategies such as same-zone (default $DONA_ZONE)")
	fs.StringVar(&f.cacheDir, "cache-dir", "", "directory for the last routing configuration, to start while no host is reachable; empty = none (default: a private one in the user's cache directory, with --identity)")
	fs.StringVar(&f.cert, "tls-cert", "", "PEM certificate chain for the listener; reloaded on change")
	fs.StringVar(&f.key, "tls-key", "", "PEM private key for --tls-cert")
	fs.StringArrayVar(&f.acme.Domains, "domain", nil, "serve HTTPS for this `NAME` with a certificate from an ACME CA, and accept the CA's terms of service; repeatable")
	fs.StringVar(&f.acme.Dir, "acme-dir", "", "directory for the ACME account key and certificates (required with --domain)")
	fs.StringVar(&f.acme.URL, "acme-url", acme.LetsEncryptURL, "directory URL of the ACME CA")
	fs.StringVar(&f.acme.Email, "acme-email", "", "contact address for the ACME account")
	fs.StringVar(&f.redirectListen, "redirect-listen", "", "address that redirects HTTP to HTTPS and responds to ACME challenges, such as :80")
	fs.BoolVar(&f.upstreamTLS, "upstream-tls", false, "connect with TLS to the endpoints that are not called over mTLS")
	fs.StringVar(&f.upstreamCA, "upstream-ca", "", "PEM CA bundle for endpoint certificates; implies --upstream-tls (default: system CAs)")
	fs.StringVar(&f.upstreamName, "upstream-server-name", "", "name in endpoint certificates; implies --upstream-tls (default: the service name)")
	fs.BoolVar(&f.upstreamSPIFFE, "upstream-spiffe", false, "use mTLS also for endpoints that do not advertise it, and require the SPIFFE ID of their service")
	fs.BoolVar(&c.Ingress.HTTP2, "upstream-http2", false, "use HTTP/2 to endpoints for all requests, not only gRPC")
	fs.DurationVar(&c.Ingress.Timeout, "upstream-timeout", limits.InitialUpstreamTimeout, "how long to wait for an endpoint before responding 504; if set, it overrides the service's policy; 0 = no limit")
	fs.DurationVar(&c.Ingress.IdleTimeout, "upstream-idle-timeout", 1500*time.Millisecond, "how long to keep an idle HTTP/1.1 connection to an endpoint; unless set, 55s with mTLS; 0 = do not reuse connections")
	fs.StringSliceVar(&f.failures, "failure-status", nil, "also report these statuses as failures, such as 404, 4xx, 400-403 or NOT_FOUND")
	fs.StringSliceVar(&f.successes, "success-status", nil, "never report these statuses as failures")
	fs.BoolVar(&f.outliers, "outlier-ejection", true, "temporarily stop using an endpoint after consecutive failures")
	fs.DurationVar(&f.streamGrace, "stream-grace", 30*time.Second, "how long streams stay open after their variant is rolled back or removed from the traffic split; 0 = no limit")
	// Compression can reveal secrets (BREACH) that the proxy cannot recognize, and it changes ETags.
	// dona setup turns it on, because it replaces a web server that would compress.
	fs.BoolVar(&c.Compress, "compress", false, "compress text responses with zstd or gzip")
	fs.BoolVar(&c.NoVia, "no-via", true, "do not add a Via header to requests, which would stop nginx from compressing responses")
	fs.BoolVar(&c.Ingress.Sticky, "sticky", false, "keep every client that accepts a cookie on one variant and replica; false = set no cookie (default: keep browsers on one variant while several can serve)")
	fs.BoolVar(&f.stickyReplica, "sticky-replica", true, "with --sticky, also keep a visitor on one replica of its variant")
	fs.StringVar(&f.unitHeader, "unit-header", "", "header whose value keeps a user on one variant")
	fs.StringVar(&f.unitCookie, "unit-cookie", "", "cookie whose value keeps a user on one variant; --unit-header takes precedence")
	fs.BoolVar(&f.forwardUnit, "forward-unit", false, "send each request's unit in the header Dona-Forwarded-Unit also to endpoints that do not advertise mTLS")
	fs.StringArrayVar(&f.attributeHeaders, "attribute-header", nil, "set a flag attribute from a header, as `NAME=HEADER`; repeatable")
	fs.StringArrayVar(&f.attributeCookies, "attribute-cookie", nil, "set a flag attribute from a cookie, as `NAME=COOKIE`; repeatable")
	fs.StringSliceVar(&f.trusted, "trusted-proxy", nil, "IP addresses or CIDR ranges whose X-Forwarded-* headers are kept")
	fs.Int64Var(&c.MaxBodyBytes, "max-body-bytes", 0, "respond 413 to larger request bodies, except gRPC; 0 = no limit")
	fs.Int64Var(&c.BufferBytes, "buffer-request-bytes", 0, "read request bodies, except gRPC, completely before calling an endpoint, and respond 413 to larger ones; 0 = stream them")
	fs.IntVar(&c.MaxConnections, "max-connections", 10_000, "maximum number of open client connections")
	// Open streams count too, so any default would reject a load that a large machine can serve.
	// dona setup sets a limit, because its proxy faces the internet on one machine.
	fs.Int64Var(&c.MaxRequests, "max-requests", 0, "respond 503 while this many requests and streams are in flight; 0 = no limit")
	fs.DurationVar(&c.ClientTimeout, "client-timeout", time.Minute, "how long a client may stall while sending a request or reading a response")
	fs.StringVar(&f.metricsListen, "metrics-listen", "", "address for /metrics, /healthz and /readyz")
	fs.StringVar(&f.accessLog, "access-log", "", "append one JSON line per request to this file; - for stdout")
	fs.StringVar(&f.takeover, "takeover-socket", "", "Unix socket path through which a new proxy takes over the listeners of the running one")
	fs.DurationVar(&c.ShutdownDelay, "shutdown-delay", 0, "how long to keep accepting connections after a signal, while /readyz fails")
	fs.DurationVar(&c.ShutdownTimeout, "shutdown-timeout", 25*time.Second, "how long to wait for requests in flight at shutdown")
}

func (f *proxyFlags) resolve(fs *pflag.FlagSet, activated bool) (err error) {
	fs.Visit(func(flag *pflag.Flag) { err = cmp.Or(err, checkProxyFlag(flag)) })
	if err != nil {
		return err
	}
	if f.listen == "" && !activated {
		return cliapp.Usagef("--listen is required, for example --listen 127.0.0.1:8080")
	}
	if f.takeover != "" && activated {
		return cliapp.Usagef("--takeover-socket cannot be combined with socket activation")
	}
	f.config.Ingress.ServiceTimeout = !fs.Changed("upstream-timeout")
	f.config.Ingress.NoReplicaAffinity = !f.stickyReplica
	f.config.Ingress.StickyBrowsers = !fs.Changed("sticky")
	f.cache = dona.WithCacheDir(f.cacheDir)
	if fs.Changed("cache-dir") && f.cacheDir == "" {
		f.cache = dona.WithoutCache()
	}
	if !fs.Changed("upstream-idle-timeout") {
		f.config.Ingress.MTLSIdleTimeout = hop.MTLSIdleTimeout
	}
	if f.config.Ingress.IdleTimeout == 0 {
		f.config.Ingress.IdleTimeout = -1 // the SDK reads 0 as its default
	}
	for _, text := range f.trusted {
		prefix, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			prefix, err = addr.Prefix(addr.BitLen())
		}
		if err != nil {
			return cliapp.Usagef("--trusted-proxy must be an IP address or a CIDR range, got %s", limits.Quote(text))
		}
		f.config.TrustedProxies = append(f.config.TrustedProxies, prefix)
	}
	return cmp.Or(
		f.resolveTargeting("header", f.unitHeader, f.attributeHeaders),
		f.resolveTargeting("cookie", f.unitCookie, f.attributeCookies),
		f.resolveStatuses(), f.resolveACME(fs), f.resolveTLS(), f.resolveJoins())
}

func (f *proxyFlags) resolveJoins() error {
	f.join = map[string]string{}
	for _, text := range f.joins {
		service, address, _ := strings.Cut(text, "=")
		switch _, _, err := net.SplitHostPort(address); {
		case err != nil, limits.Service(service) != nil:
			return cliapp.Usagef("--join must be SERVICE=HOST:PORT or SERVICE=:PORT, got %s", limits.Quote(text))
		case f.join[service] != "":
			return cliapp.Usagef("--join names %s twice", service)
		case f.metricsListen == "":
			return cliapp.Usagef("--join requires --metrics-listen, on which dona-kube checks the proxy")
		case f.takeover != "":
			return cliapp.Usagef("--join cannot be combined with --takeover-socket")
		}
		f.join[service] = address
	}
	return nil
}

// checkProxyFlag validates one flag that was set. An empty value is usually an unset
// shell variable, and must not silently disable TLS or expose every service.
func checkProxyFlag(flag *pflag.Flag) error {
	value := flag.Value.String()
	var err error
	switch flag.Name {
	case "service", "caller":
		err = limits.Service(value)
	case "region", "zone":
		err = limits.OptionalName(value)
	case "tls-cert", "tls-key", "upstream-ca", "upstream-server-name", "takeover-socket", "sites":
		if value == "" {
			return cliapp.Usagef("--%s must not be empty", flag.Name)
		}
	case "acme-url":
		if u, err := url.Parse(value); err != nil || u.Scheme != "https" || u.Hostname() == "" {
			return cliapp.Usagef("--acme-url must be an https:// URL, got %s", limits.Quote(value))
		}
	case "acme-email":
		if address, err := mail.ParseAddress(value); value != "" && (err != nil || address.Address != value) {
			return cliapp.Usagef("--acme-email must be an email address, got %s", limits.Quote(value))
		}
	case "unit-header", "unit-cookie":
		if !httpguts.ValidHeaderFieldName(value) {
			return cliapp.Usagef("--%s must be a valid %s name, got %s", flag.Name, strings.TrimPrefix(flag.Name, "unit-"), limits.Quote(value))
		}
	case "listen", "metrics-listen", "redirect-listen":
		_, port, _ := net.SplitHostPort(value)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return cliapp.Usagef("--%s must be HOST:PORT or :PORT, got %s", flag.Name, limits.Quote(value))
		}
	case "upstream-timeout", "upstream-idle-timeout", "stream-grace", "shutdown-delay", "shutdown-timeout", "max-requests", "max-body-bytes", "buffer-request-bytes":
		if strings.HasPrefix(value, "-") {
			return cliapp.Usagef("--%s must not be negative, got %s", flag.Name, value)
		}
	case "client-timeout", "max-connections":
		if strings.HasPrefix(value, "-") || value == "0" || value == "0s" {
			return cliapp.Usagef("--%s must be positive, got %s", flag.Name, value)
		}
	}
	if err != nil {
		return cliapp.Usagef("--%s %v", flag.Name, err)
	}
	return nil
}

func (f *proxyFlags) resolveTargeting(kind, unit string, attributes []string) error {
	t, cookie := &f.config.Targeting, kind == "cookie"
	if unit != "" {
		t.Unit = append(t.Unit, proxy.Source{Name: unit, Cookie: cookie})
	}
	for _, text := range attributes {
		name, source, _ := strings.Cut(text, "=")
		if name == "" || !httpguts.ValidHeaderFieldName(source) {
			return cliapp.Usagef("--attribute-%s must be NAME=%s, got %s", kind, strings.ToUpper(kind), limits.Quote(text))
		}
		if slices.ContainsFunc(t.Attributes, func(a proxy.Attribute) bool { return a.Name == name }) {
			return cliapp.Usagef("--attribute-%s: attribute %s already has a source", kind, limits.Quote(name))
		}
		t.Attributes = append(t.Attributes, proxy.Attribute{Name: name, Source: proxy.Source{Name: source, Cookie: cookie}})
	}
	return nil
}

func (f *proxyFlags) resolveStatuses() error {
	failure := map[int]bool{}
	classify := func(flag string, texts []string, failed bool) error {
		for _, text := range texts {
			r, ok := limits.ParseStatus(text)
			if !ok {
				return cliapp.Usagef("%s must be a status such as 404, 4xx, 400-403 or NOT_FOUND, got %s", flag, limits.Quote(text))
			}
			for status := r.Low; status <= r.High; status++ {
				failure[status] = failed
			}
		}
		return nil
	}
	if err := cmp.Or(classify("--failure-status", f.failures, true), classify("--success-status", f.successes, false)); err != nil || len(failure) == 0 {
		return err
	}
	f.config.Ingress.Failure = func(r *http.Response) bool {
		status, byDefault := dona.Classify(r)
		if failed, listed := failure[status]; listed {
			return failed
		}
		return byDefault
	}
	return nil
}

func (f *proxyFlags) resolveACME(fs *pflag.FlagSet) (err error) {
	for i, name := range f.acme.Domains {
		if f.acme.Domains[i], err = sitefile.Domain(name); err != nil {
			return cliapp.Usagef("--domain %v", err)
		}
	}
	hasSites := f.config.Sites != ""
	ordersForSites := hasSites && f.acme.Dir != "" && f.cert == ""
	f.automatic = len(f.acme.Domains) > 0 || ordersForSites
	switch automatic := f.automatic; {
	case automatic && f.cert != "":
		return cliapp.Usagef("--domain cannot be combined with --tls-cert")
	case automatic && f.acme.Dir == "":
		return cliapp.Usagef("--domain requires --acme-dir, a directory that keeps the certificates across restarts")
	case hasSites && f.cert != "": // the user's certificate replaces the CA of dona setup
	case !automatic && slices.ContainsFunc([]string{"acme-dir", "acme-url", "acme-email"}, fs.Changed):
		return cliapp.Usagef("--acme-dir, --acme-url and --acme-email require --domain")
	case !automatic && f.cert == "" && f.redirectListen != "":
		return cliapp.Usagef("--redirect-listen requires --domain or --tls-cert")
	}
	return nil
}

func (f *proxyFlags) resolveTLS() (err error) {
	upstream := f.upstreamTLS || f.upstreamCA != "" || f.upstreamName != ""
	switch {
	case (f.cert == "") != (f.key == ""):
		return cliapp.Usagef("--tls-cert and --tls-key must be used together")
	case upstream && f.upstreamSPIFFE:
		return cliapp.Usagef("--upstream-spiffe cannot be combined with --upstream-tls, --upstream-ca or --upstream-server-name")
	}
	if f.cert != "" {
		if f.config.Certificate, err = certfile.Load(f.cert, f.key); err != nil {
			return cliapp.Configf("--tls-cert and --tls-key: %v", err)
		}
	}
	if upstream {
		if f.config.Ingress.TLS, err = proxy.UpstreamTLS(f.upstreamCA, f.upstreamName); err != nil {
			return cliapp.Configf("--upstream-ca: %v", err)
		}
	}
	return nil
}
