package setup

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

// certificateTimeout is how long the CA may take to issue a certificate.
const certificateTimeout = 90 * time.Second

// preflight finds the problems that can be found before anything is changed.
func (p *Plan) preflight(ctx context.Context, r Request) error {
	m, s := p.machine, p.Settings
	if err := p.checkName(ctx); err != nil {
		return err
	}
	if err := p.checkEngine(ctx); err != nil {
		return err
	}
	if err := p.planPersist(); err != nil {
		return err
	}
	p.noticeDroppedValues()
	p.checkSettingsFiles()
	if dir := "/srv/" + s.Service + "/" + r.Start; r.Start != "" && !m.exists(dir) {
		return fmt.Errorf("--start %s: copy the application to %s first", r.Start, dir)
	}
	if command := strings.Join(s.Command, " "); (r.Invite || r.Join != nil) && (strings.Contains(command, "127.0.0.1") || strings.Contains(command, "localhost")) {
		p.warnf("the command seems to listen on loopback, which the proxy cannot reach on an added machine; with --join, pass a command that listens on that machine's private address")
	}
	if len(r.Command) == 1 && strings.Contains(r.Command[0], " ") {
		p.warnf("the command is one word with spaces, and no shell splits it; remove the quotes around it")
	}
	if slices.ContainsFunc(r.TrustedProxies, func(text string) bool { return strings.HasSuffix(text, "/0") }) {
		p.warnf("--trusted-proxy includes every address, so a visitor can claim any address as its own")
	}
	if s.Joined() {
		return nil
	}
	if !m.exists(localUnits+proxyUnit+dropIn) && (m.exists("/etc/dona/proxy.token") || m.active(ctx, proxyUnit)) {
		return errors.New("this machine has a dona-proxy that was configured manually; to replace it, stop dona-proxy and dona-agent@proxy, and remove /etc/dona/proxy.token")
	}
	for _, domain := range r.Domains {
		if _, err := m.lookup(ctx, domain); err != nil && s.Listen == "" {
			return fmt.Errorf("the domain %s does not resolve; check its spelling, and point its A or AAAA record at this machine (%w)", domain, err)
		}
	}
	if r.Advertise != "" {
		if addresses, _ := m.lookup(ctx, r.Advertise); !slices.ContainsFunc(addresses, isLocal) {
			p.warnf("--advertise %s is not an address of this machine; other machines can join only if it is forwarded here", r.Advertise)
		}
	}
	return p.checkPorts(ctx)
}

// checkName keeps the application from taking over the user, unit or data of other software.
func (p *Plan) checkName(ctx context.Context) error {
	m, name := p.machine, p.Settings.Service
	if uid, _ := m.run(ctx, nil, "id", "-u", name); uid == "0" { // empty if there is no such user
		return fmt.Errorf("the application would run as %s, which has all privileges; choose another service name", name)
	}
	if p.saved.find(name).Service != "" {
		return nil
	}
	// The user of a machine's first site may have been prepared for it.
	account, _ := m.run(ctx, nil, "getent", "passwd", name) // empty if there is no such user
	isOurs := strings.Contains(account, ":"+userComment+":") || m.exists(identityDir(name))
	if account != "" && !isOurs && p.saved.First.Service != "" {
		return fmt.Errorf("the user %s already exists, and each site requires its own; choose another service name", name)
	}
	if unit := packagedUnits + name + "@.service"; m.exists(unit) {
		return fmt.Errorf("%s belongs to other software; choose another service name", unit)
	}
	if entries, _ := os.ReadDir(m.path(stateDir(name))); len(entries) > 0 && !m.exists(identityDir(name)) {
		return fmt.Errorf("%s has other data, and would become the application's state directory; move it, or choose another service name", stateDir(name))
	}
	return nil
}

// checkPorts skips the ports that the units of an earlier run have open.
func (p *Plan) checkPorts(ctx context.Context) error {
	m := p.machine
	if !m.active(ctx, hostUnit) {
		for _, port := range []string{grpcPort, bootstrapPort, APIPort} {
			if err := m.checkPort(ctx, p.Settings.hostAddress(port)); err != nil {
				return fmt.Errorf("%w; the host requires that port", err)
			}
		}
	}
	own := ""
	if m.active(ctx, socketUnit) {
		own, _ = m.read(localUnits + socketUnit) // without the file, every port is checked
	}
	for _, address := range p.Settings.proxyAddresses() {
		_, port, _ := net.SplitHostPort(address)
		if slices.Contains([]string{grpcPort, bootstrapPort, APIPort}, port) {
			return fmt.Errorf("--listen: port %s belongs to the host", port)
		}
		if strings.Contains(own, listenStream(port)) || strings.Contains(own, ":"+port+"\n") {
			continue
		}
		if err := m.checkPort(ctx, address); err != nil {
			return fmt.Errorf("%w; free the port, or run behind another web server with --listen and a free address", err)
		}
	}
	return nil
}

var listenerProcess = regexp.MustCompile(`"([^"]+)",pid=(\d+)`)

func (m *Machine) checkPort(ctx context.Context, address string) error {
	listener, err := m.listen(address)
	if err == nil {
		return listener.Close()
	}
	_, port, _ := net.SplitHostPort(address)
	sockets, _ := m.run(ctx, nil, "ss", "-Hltnp", "sport = :"+port) // ss is optional
	if process := listenerProcess.FindStringSubmatch(sockets); process != nil {
		return fmt.Errorf("port %s is in use by %s (pid %s)", port, process[1], process[2])
	}
	return fmt.Errorf("port %s is unavailable: %w", port, err)
}

// checkCertificate waits until the proxy has a certificate, which shows that the CA has reached
// this machine under that name.
func (p *Plan) checkCertificate(ctx context.Context, domain string) error {
	m := p.machine
	err := m.awaitCertificate(ctx, domain, p.sitesWritten)
	if err == nil || ctx.Err() != nil {
		return err
	}
	err = fmt.Errorf("the proxy has no certificate (%w)", err)
	addresses, _ := m.lookup(ctx, domain) // only for the advice
	if foreign := slices.DeleteFunc(addresses, isLocal); len(foreign) > 0 {
		err = fmt.Errorf("%w: %s resolves to %s, which is not an address of this machine; correct --domain or its DNS records, or forward ports 80 and 443 here", err, domain, strings.Join(foreign, " and "))
	}
	if old := p.saved.First; len(p.saved.serving()) > 0 && old.ACMEURL != p.next.First.ACMEURL {
		err = fmt.Errorf("%w; to serve the previous certificates again, pass --acme-url %s", err, cmp.Or(old.ACMEURL, acme.LetsEncryptURL))
	}
	return err
}

// awaitCertificate returns early if the proxy logs that an order has failed. A failed validation
// is not enough, because the CA then tries the other port.
func (m *Machine) awaitCertificate(ctx context.Context, domain string, since time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, certificateTimeout)
	defer cancel()
	recent := fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000)
	for {
		err := m.handshake(ctx, domain)
		if err == nil {
			return nil
		}
		for _, line := range slices.Backward(m.log(ctx, proxyUnit, recent)) {
			if _, cause, found := strings.Cut(line, `msg="cannot obtain a certificate" domain=`+domain+" error="); found {
				return errors.New(cause)
			}
		}
		if backoff.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

func (m *Machine) handshake(ctx context.Context, domain string) error {
	dialer := tls.Dialer{Config: &tls.Config{
		ServerName:         domain,
		InsecureSkipVerify: true, // this machine need not trust a private or staging CA, and nothing is sent
		VerifyConnection: func(state tls.ConnectionState) error {
			leaf := state.PeerCertificates[0]
			if time.Now().After(leaf.NotAfter) {
				return errors.New("the last one has expired")
			}
			return leaf.VerifyHostname(domain)
		},
	}}
	conn, err := dialer.DialContext(ctx, "tcp", m.https)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

func isLocal(ip string) bool {
	addresses, _ := net.InterfaceAddrs() // only for advice
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.IP.Equal(net.ParseIP(ip))
	})
}

// checkSettingsFiles only warns, because setup may be what repairs the site.
func (p *Plan) checkSettingsFiles() {
	names := []string{applicationEnv(p.Settings.Service)}
	if p.request.Start != "" {
		names = append(names, applicationEnv(p.Settings.Service+"@"+p.request.Start))
	}
	for _, name := range names {
		text, _ := p.machine.read(name) // both are optional
		warnings, err := envflags.CheckFile(name, text)
		p.Warnings = append(p.Warnings, warnings...)
		if err != nil {
			p.warnf("%v", err)
		}
	}
}
