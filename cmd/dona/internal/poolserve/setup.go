// Package poolserve implements dona pool serve and dona pool check. It derives a pool and a
// gateway configuration from flags, and prints them, runs a host and a gateway with them, or
// checks the pool's list once.
package poolserve

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/cmd/internal/certfile"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// Options are the command's argument and flags.
type Options struct {
	List, Protocol, Template, Source, ProxyAuth string
	Headers                                     []string
	Interval                                    time.Duration
	Piped                                       []byte // the content of List, if it cannot be read again

	Listen, SOCKSListen, AdminListen, Auth, AccessLog string
	Anonymous, AllowPrivate, NoSessions               bool
	TLSCert, TLSKey, BanScope, PerSite                string
	Ports, BanStatuses                                []string
	BanDuration, ProxyTimeout                         time.Duration
	Capacity                                          uint32

	Strategy, StrategyConfig, ProxyCA string
	Retries                           int
	RotateEvery                       time.Duration
	NoReuse                           bool

	CheckTarget, CheckURL, CheckBody string
	CheckUserAgent                   string
	CheckInterval                    time.Duration
	Concurrency                      int
	ConcurrencySet                   bool // by the user, so it also applies to one address
}

// DefaultRetries is the gateway's default.
const DefaultRetries = 2

const (
	upstreamName, routingName = "list", "all"
	maxConcurrency            = 512 // that a host runs for one upstream
)

// Setup is a validated configuration.
type Setup struct {
	pool, gateway         string // YAML without secrets
	hostArgs, gatewayArgs []string
	secrets               []hostSecret
	clientPassword        string
	tls                   bool
	checkInterval         time.Duration

	// For a check without a host.
	config       *poolconfig.Config
	listDir      string
	piped        piped
	proxyLogin   secret.Credential
	checkTimeout time.Duration
}

// hostSecret is passed to the host in its environment.
type hostSecret struct{ variable, value, description string }

type mapping = map[string]any

// Paths relative to the gateway's configuration file.
const (
	workerDir    = "gateway"
	passwordFile = "client-password"
)

// New validates the options. Its errors name the flag and never contain a secret.
func New(o Options) (*Setup, error) {
	s := &Setup{piped: o.Piped, checkInterval: cmp.Or(o.CheckInterval, 30*time.Second)}
	if err := s.configureGateway(o); err != nil {
		return nil, err
	}
	return s, s.configurePool(o)
}

func (s *Setup) configurePool(o Options) error {
	source, err := s.source(o)
	if err != nil {
		return err
	}
	if len(o.Ports) == 0 {
		o.Ports = []string{"1-65535"}
	}
	probe, err := s.probe(o)
	if err != nil {
		return err
	}
	// A URL check includes a handshake, so a separate one runs only on request.
	check := mapping{"basic": o.CheckURL == "" || o.CheckTarget != "", "probeConfig": probe, "maxInFlight": o.Concurrency, "adaptive": !o.ConcurrencySet}
	upstream := mapping{"name": upstreamName, "protocol": o.Protocol, "source": source, "capacityPerProxy": o.Capacity, "check": check}
	// Unlike a pool file, this waits and allows all ports: it has one user, whose client has no other
	// gateway to try, and it listens on loopback unless that user opens it.
	routing := withoutZeros(mapping{
		"name": routingName, "upstreams": []mapping{{"name": upstreamName}}, "onUnavailable": "wait", "strategy": o.Strategy, "perSite": o.PerSite,
		"targetPolicy": mapping{"allowPrivate": o.AllowPrivate, "allowPorts": items(o.Ports)},
	})
	if o.StrategyConfig != "" {
		if routing["strategyConfig"], err = yamlMapping("--strategy-config", o.StrategyConfig, "{choices: 3}"); err != nil {
			return err
		}
	}
	if o.RotateEvery != 0 {
		routing["stickiness"] = mapping{"mode": "failover", "ttl": o.RotateEvery}
	}
	if o.NoReuse {
		upstream["labels"] = mapping{"dodona.reuse": "false"}
	}
	if o.AllowPrivate {
		upstream["allowAddresses"], probe["allow"] = []string{"loopback"}, []string{"loopback"}
	}
	if o.ProxyAuth != "" {
		if s.proxyLogin, err = login("--proxy-auth", o.ProxyAuth); err != nil {
			return err
		}
		upstream["secretRef"] = s.addSecret(s.proxyLogin.Username()+":"+s.proxyLogin.Password(), "USER:PASSWORD for the proxies")
	}
	if o.CheckURL != "" {
		routing["check"] = withoutZeros(mapping{"url": o.CheckURL, "expectBody": o.CheckBody, "interval": s.checkInterval})
	} else if o.CheckBody != "" {
		return errors.New("--check-body requires --check-url")
	}
	if o.CheckInterval != 0 {
		if o.CheckInterval < time.Second {
			return errors.New("--check-interval must be at least 1s")
		}
		s.hostArgs = append(s.hostArgs, "--check-interval", o.CheckInterval.String())
	}
	ban := withoutZeros(mapping{"duration": o.BanDuration})
	if len(o.BanStatuses) > 0 {
		ban["statuses"] = items(o.BanStatuses)
	}
	routing["ban"] = ban
	text, err := yaml.Marshal(mapping{"cluster": mapping{"id": "default"}, "upstreams": []mapping{upstream}, "routings": []mapping{routing}})
	if err != nil {
		return err
	}
	if s.config, err = poolconfig.Parse("pool.yaml", string(text)); err != nil {
		return flagError(err)
	}
	s.pool = s.config.Render()
	return nil
}

// probe returns the settings of the health check, and gives it the gateway's timeouts.
func (s *Setup) probe(o Options) (mapping, error) {
	if o.Concurrency < 1 || o.Concurrency > maxConcurrency {
		return nil, fmt.Errorf("--concurrency must be between 1 and %d, got %d", maxConcurrency, o.Concurrency)
	}
	if len(o.CheckUserAgent) > 512 || strings.ContainsFunc(o.CheckUserAgent, func(r rune) bool { return r < ' ' || r > '~' }) {
		return nil, errors.New("--check-user-agent must be at most 512 printable ASCII characters")
	}
	probe := withoutZeros(mapping{"user_agent": o.CheckUserAgent})
	if o.CheckTarget != "" {
		if _, _, err := net.SplitHostPort(o.CheckTarget); err != nil || strings.Contains(o.CheckTarget, "/") {
			return nil, errors.New("--check-target must be HOST:PORT; use --check-url for a URL")
		}
		probe["basic_target"] = o.CheckTarget
	}
	if o.ProxyCA != "" {
		ca, err := textfile.ReadPEM(o.ProxyCA)
		if err != nil {
			return nil, fmt.Errorf("--proxy-ca: %w", err)
		}
		if !x509.NewCertPool().AppendCertsFromPEM(ca) || bytes.Contains(ca, []byte("PRIVATE KEY")) {
			return nil, errors.New("--proxy-ca must contain PEM certificates and no private key")
		}
		probe["proxy_tls"] = mapping{"ca": string(ca)}
	}
	stage := 5 * time.Second // the host's default; a check has three stages
	if o.ProxyTimeout > 0 {
		stage = min(max(o.ProxyTimeout, 10*time.Millisecond), time.Minute)
		probe["proxy_timeout_ms"], s.hostArgs = stage.Milliseconds(), append(s.hostArgs, "--check-timeout", stage.String())
	}
	s.checkTimeout = min(3*stage, time.Minute)
	return probe, nil
}

// flagError restates a problem in the generated document in terms of its flag.
func flagError(err error) error {
	var invalid *strict.Error
	if !errors.As(err, &invalid) || len(invalid.Problems) == 0 {
		return err
	}
	p := invalid.Problems[0]
	_, key, _ := strings.Cut(p.Key, "].")
	for prefix, flag := range map[string]string{
		"protocol": "--protocol", "capacityPerProxy": "--capacity", "source.url": "LIST", "source.path": "LIST",
		"source.interval": "--interval", "source.template": "--template", "source.headers": "--header",
		"ban.statuses": "--ban-status", "ban.duration": "--ban-duration", "targetPolicy": "--allow-ports", "check.url": "--check-url",
		"check.expectBody": "--check-body", "check.interval": "--check-interval", "strategy": "--strategy", "stickiness": "--rotate-every",
		"perSite": "--per-site",
	} {
		if strings.HasPrefix(key, prefix) {
			return fmt.Errorf("%s %s", flag, p.Text)
		}
	}
	return fmt.Errorf("--source: %s %s", key, p.Text)
}

func (s *Setup) source(o Options) (mapping, error) {
	source, headers := withoutZeros(mapping{"mode": "sync", "template": o.Template, "interval": o.Interval}), mapping{}
	for _, header := range o.Headers {
		text, err := valueOrFile("--header", header)
		if err != nil {
			return nil, err
		}
		name, value, ok := strings.Cut(text, ":")
		if !ok || strings.ContainsAny(name, " =") || headers[name] != nil {
			return nil, errors.New("--header must be 'NAME: VALUE', once per name")
		}
		headers[name] = s.addSecret(strings.TrimSpace(value), "the value of the "+name+" header")
	}
	if o.Piped != nil {
		source["type"], source["url"] = "http", "https://list.invalid/" // see piped
	} else if strings.Contains(o.List, "://") {
		u, err := url.Parse(o.List)
		if err != nil {
			return nil, errors.New("LIST is not a valid URL")
		}
		if u.User != nil {
			password, _ := u.User.Password()
			headers["Authorization"] = s.addSecret("Basic "+base64.StdEncoding.EncodeToString([]byte(u.User.Username()+":"+password)), "the value of the Authorization header")
			u.User = nil
		}
		source["type"], source["url"] = "http", u.String()
	} else {
		path, err := listPath(o.List)
		if err != nil {
			return nil, err
		}
		source["type"], source["path"], source["interval"] = "file", filepath.Base(path), cmp.Or(o.Interval, 10*time.Second)
		s.listDir = filepath.Dir(path)
		s.hostArgs = append(s.hostArgs, "--pool-lists-dir", s.listDir)
	}
	if len(headers) > 0 {
		source["headers"] = headers
	}
	if o.Source != "" {
		extra, err := yamlMapping("--source", o.Source, "{items: data.list}")
		if err != nil {
			return nil, err
		}
		maps.Copy(source, extra)
	}
	return source, nil
}

func yamlMapping(flag, text, example string) (m mapping, err error) {
	if err := strict.Read(flag, []byte(text), func(v strict.Value) { m, _ = v.Any().(mapping) }); err != nil || m == nil {
		return nil, cmp.Or(err, fmt.Errorf("%s must be a YAML mapping, such as '%s'", flag, example))
	}
	return m, nil
}

// listPath resolves a symbolic link only if it leaves its directory, which the host does not
// allow. Other links, such as those of a Kubernetes volume, may be swapped later.
func listPath(name string) (string, error) {
	info, err := os.Stat(name)
	if err != nil { // the name may be a proxy with its password, so it is not shown
		return "", fmt.Errorf("LIST must be a file or an HTTP(S) URL: %w", errors.Unwrap(err))
	}
	if !info.Mode().IsRegular() {
		return "", errors.New("LIST must be a regular file, because it is read repeatedly")
	}
	if f, err := os.OpenInRoot(filepath.Dir(name), filepath.Base(name)); err == nil {
		_ = f.Close()
	} else if name, err = filepath.EvalSymlinks(name); err != nil {
		return "", err
	}
	return filepath.Abs(name)
}

func (s *Setup) configureGateway(o Options) (err error) {
	for _, l := range [][2]string{{"--listen", o.Listen}, {"--socks-listen", o.SOCKSListen}} {
		host, _, err := net.SplitHostPort(l[1])
		switch {
		case l[1] == "":
		case err != nil:
			return fmt.Errorf("%s must be HOST:PORT, got %q", l[0], l[1])
		case host != "localhost" && !net.ParseIP(host).IsLoopback() && o.Auth == "" && !o.Anonymous:
			return fmt.Errorf("%s %s is reachable from other machines; add --auth USER:PASSWORD or --allow-anonymous", l[0], l[1])
		}
	}
	if o.AccessLog != "" && o.AccessLog != "-" {
		if o.AccessLog, err = filepath.Abs(o.AccessLog); err != nil {
			return err
		}
	}
	gateway := withoutZeros(mapping{"listen": o.Listen, "socksListen": o.SOCKSListen, "accessLog": o.AccessLog, "anybody": o.Anonymous})
	if o.NoSessions {
		gateway["sessions"] = false
	}
	switch o.BanScope {
	case "":
	case "site", "routing":
		gateway["banScope"] = o.BanScope
	default:
		return fmt.Errorf("--ban-scope must be site or routing, got %.40q", o.BanScope)
	}
	if o.TLSCert != "" || o.TLSKey != "" {
		s.tls = true
		if gateway["tls"], err = listenerTLS(o.TLSCert, o.TLSKey); err != nil {
			return err
		}
	}
	if o.Auth != "" {
		c, err := login("--auth", o.Auth)
		if err != nil {
			return err
		}
		if s.clientPassword = c.Password(); s.clientPassword == "" {
			return errors.New("--auth requires a password")
		}
		gateway["clients"] = []mapping{{"name": c.Username(), "passwordFile": passwordFile}}
	}
	upstreams := mapping{}
	if o.AllowPrivate {
		gateway["upstreams"], upstreams["allow"] = upstreams, []string{"loopback"}
	}
	if o.ProxyCA != "" {
		gateway["upstreams"] = upstreams
		if upstreams["ca"], err = filepath.Abs(o.ProxyCA); err != nil {
			return err
		}
	}
	if o.Retries < 0 || o.Retries > 10 {
		return fmt.Errorf("--retries must be between 0 and 10, got %d", o.Retries)
	} else if o.Retries != DefaultRetries {
		gateway["retries"] = o.Retries
	}
	if d := o.ProxyTimeout; d < 0 {
		return errors.New("--proxy-timeout must be positive")
	} else if d > 0 {
		gateway["limits"] = mapping{"dial": d, "handshake": d, "response": d}
	}
	if o.AdminListen != "" {
		s.gatewayArgs = []string{"-admin-listen", o.AdminListen}
	}
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	err = encoder.Encode(mapping{"gateway": gateway, "controlPlane": mapping{
		"gatewayTLS": mapping{"cert": workerDir + "/cert.pem", "key": workerDir + "/key.pem", "ca": workerDir + "/bundle.pem"},
	}})
	s.gateway = text.String()
	return err
}

// listenerTLS validates the files of the gateway's certificate, and returns their settings.
func listenerTLS(cert, key string) (mapping, error) {
	if cert == "" || key == "" {
		return nil, errors.New("--tls-cert and --tls-key must be used together")
	}
	if _, err := certfile.Load(cert, key); err != nil {
		return nil, fmt.Errorf("--tls-cert and --tls-key: %w", err)
	}
	cert, certErr := filepath.Abs(cert)
	key, keyErr := filepath.Abs(key)
	return mapping{"cert": cert, "key": key}, errors.Join(certErr, keyErr)
}

// addSecret returns the reference by which the host finds a value.
func (s *Setup) addSecret(value, description string) string {
	variable := secret.EnvPrefix + strconv.Itoa(len(s.secrets)+1)
	s.secrets = append(s.secrets, hostSecret{variable, value, description})
	return "env:" + variable
}

func login(flag, value string) (c secret.Credential, err error) {
	if value, err = valueOrFile(flag, value); err != nil {
		return c, err
	}
	if c, err = secret.ParseCredential(value); err != nil {
		return c, fmt.Errorf("%s %w", flag, err)
	}
	return c, nil
}

func valueOrFile(flag, value string) (string, error) {
	name, isFile := strings.CutPrefix(value, "@")
	if !isFile {
		return value, nil
	}
	text, err := textfile.Read(name)
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	return string(text), nil
}

// items splits repeated, comma-separated flag values into numbers and other words.
func items(values []string) (all []any) {
	for word := range strings.SplitSeq(strings.Join(values, ","), ",") {
		if n, err := strconv.Atoi(strings.TrimSpace(word)); err == nil {
			all = append(all, n)
		} else {
			all = append(all, word)
		}
	}
	return all
}

func withoutZeros(m mapping) mapping {
	maps.DeleteFunc(m, func(_ string, v any) bool { return v == "" || v == any(false) || v == time.Duration(0) })
	return m
}
