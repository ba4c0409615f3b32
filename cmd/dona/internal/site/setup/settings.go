package setup

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Settings describe a site. They are saved, so a later run needs only those that change.
type Settings struct {
	Service    string   `json:"service"`
	Command    []string `json:"command,omitempty"`
	Health     string   `json:"health,omitempty"`
	HealthHost string   `json:"health_host,omitempty"` // the site's first domain, which the application accepts as Host
	Domains    []string `json:"domains,omitempty"`     // as sitefile.Domain returns them
	Remote     string   `json:"remote,omitempty"`      // the Advertise of the machine that this one joined
	Rehearse   bool     `json:"rehearse,omitempty"`    // set when a site is first set up
	Explore    string   `json:"explore,omitempty"`     // likewise, and by --browser
	Removed    bool     `json:"removed,omitempty"`

	ShortLastDrain bool `json:"short_last_drain,omitempty"` // set when a site is first set up
	Bake           bool `json:"bake,omitempty"`             // likewise
	WholeSite      bool `json:"whole_site,omitempty"`       // likewise
	Inspect        bool `json:"inspect,omitempty"`          // likewise

	Containers
	Application

	// Only the first site has these, which apply to all.
	Listen         string   `json:"listen,omitempty"` // plain HTTP, instead of its Domains
	ACMEURL        string   `json:"acme_url,omitempty"`
	ACMEEmail      string   `json:"acme_email,omitempty"`
	AccessLog      bool     `json:"access_log,omitempty"`
	Compress       bool     `json:"compress,omitempty"` // set when a machine is first set up
	TrustedProxies []string `json:"trusted_proxies,omitempty"`
	Advertise      string   `json:"advertise,omitempty"` // at which other machines reach this one's host
}

// none clears a saved setting. An empty flag is an error, because it is usually an unset shell variable.
const none = "none"

// updated returns the value of a setting that none can clear.
func updated(saved, requested string) string {
	if requested == none {
		return ""
	}
	return cmp.Or(requested, saved)
}

// Joined reports whether the machine uses the host and the proxy of another.
func (s Settings) Joined() bool { return s.Remote != "" }

func (s Settings) hostAddress(port string) string {
	return net.JoinHostPort(cmp.Or(s.Remote, "127.0.0.1"), port)
}

// A Request is one command line. Empty settings keep their saved values.
type Request struct {
	Settings
	Join   *Invitation
	Invite bool
	Start  string // a variant
	Remove bool

	Unpersist []string // clean paths to remove, even if they have data

	SetsAccessLog bool // otherwise AccessLog keeps its saved value
	SetsPersist   bool // likewise
	SetsWorkers   bool // likewise
}

// configuresFirstMachine reports whether the request has a flag of the host or the proxy.
func (r Request) configuresFirstMachine() bool {
	hasText := r.Listen+r.ACMEURL+r.ACMEEmail+r.Advertise+r.Explore != ""
	hasList := len(r.Domains)+len(r.TrustedProxies) > 0
	hasSwitch := r.Invite || r.SetsAccessLog
	return hasText || hasList || hasSwitch
}

// ErrIncomplete means that a machine's first request does not specify what to set up.
var ErrIncomplete = errors.New("specify --domain for an HTTPS site, --listen to run behind another web server, or --join")

var (
	userName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,30}$`)
	dnsName  = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)
	})
)

// Validate checks the syntax of the request, except for its domains.
func (r Request) Validate() error {
	configuresSite := r.Join != nil || len(r.Command) > 0 || r.Health+r.Start+r.Engine+r.Port != ""
	configuresSite = configuresSite || r.configuresApplication()
	switch {
	case r.Remove && (configuresSite || r.configuresFirstMachine()):
		return errors.New("--remove can be combined only with --dry-run")
	case r.Join != nil && r.configuresFirstMachine():
		return errors.New("--join can be combined only with --start, --health and a command")
	case r.Join != nil && r.Join.Service != r.Service:
		return fmt.Errorf("the invitation is for the service %s, not %s", r.Join.Service, r.Service)
	}
	if err := limits.OptionalName(r.Start); err != nil {
		return fmt.Errorf("--start %w", err)
	}
	r.Health, r.ACMEEmail = updated("", r.Health), updated("", r.ACMEEmail)
	return r.validate()
}

func (s Settings) validate() error {
	if !userName.MatchString(s.Service) || s.Service == "dona" || s.Service == "clients" || strings.HasPrefix(s.Service, "dona-") {
		return fmt.Errorf("SERVICE also names a user and files, so it must start with a letter, have at most 31 characters, and not be clients, dona or dona-*, got %q", s.Service)
	}
	if s.Listen != "" && (len(s.Domains) > 0 || s.ACMEURL+s.ACMEEmail != "") {
		return errors.New("--listen serves plain HTTP, and cannot be combined with --domain, --acme-url or --acme-email")
	}
	if address, err := netip.ParseAddrPort(s.Listen); s.Listen != "" && (err != nil || address.Port() == 0 || address.Addr().Zone() != "") {
		return fmt.Errorf("--listen must be an IP address and port such as 127.0.0.1:8080, got %q", s.Listen)
	}
	if u, err := url.Parse(s.ACMEURL); s.ACMEURL != "" && (err != nil || u.Scheme != "https" || u.Host == "") {
		return fmt.Errorf("--acme-url must be an https:// URL, got %q", s.ACMEURL)
	}
	if address, err := mail.ParseAddress(s.ACMEEmail); s.ACMEEmail != "" && (err != nil || address.Address != s.ACMEEmail) {
		return fmt.Errorf("--acme-email must be an email address, got %q", s.ACMEEmail)
	}
	if _, err := url.ParseRequestURI(s.Health); s.Health != "" && (err != nil || s.Health[0] != '/') {
		return fmt.Errorf("--health must be a path such as /up, got %q", s.Health)
	}
	if s.Advertise != "" && !routable(s.Advertise) {
		return fmt.Errorf("--advertise must be an IP address or a DNS name with a dot that other machines can reach, without a port, got %q", s.Advertise)
	}
	for _, text := range s.TrustedProxies {
		_, notAddress := netip.ParseAddr(text)
		_, notRange := netip.ParsePrefix(text)
		isNone := text == none && len(s.TrustedProxies) == 1
		if notAddress != nil && notRange != nil && !isNone {
			return fmt.Errorf("--trusted-proxy must be an IP address, a CIDR range or only %s, got %q", none, text)
		}
	}
	for _, word := range slices.Concat(s.Command, s.ImageCommand, s.TrustedProxies, []string{s.Health, s.HealthHost, s.ACMEURL, s.ACMEEmail}) {
		if strings.ContainsFunc(word, unicode.IsControl) || !utf8.ValidString(word) {
			return fmt.Errorf("%q contains a control character or invalid UTF-8", word)
		}
	}
	return cmp.Or(s.validateEngine(), s.validateApplication())
}

func routable(name string) bool {
	return dnsName().MatchString(name) || net.ParseIP(name).IsGlobalUnicast()
}
