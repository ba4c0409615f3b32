// Package setup prepares a systemd machine that has the Dodona package to serve websites.
// dona setup calls it. It runs the same commands that an operator would, and every step can be
// repeated after a failure.
package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	hostUnit     = "dona-host.service"
	proxyUnit    = "dona-proxy.service"
	socketUnit   = "dona-proxy.socket"
	operatorUnit = "dona-operator.timer"

	hostUser  = "dona-host"
	proxyUser = "dona-proxy" // also the service name in its identity

	// userComment marks the users that setup creates, which it can reuse after an interrupted run.
	userComment = "Dodona site"
)

// A Step is one change or check.
type Step struct {
	Description string
	Do          func(context.Context) error
}

// A Plan lists the steps that bring a machine to the requested state.
type Plan struct {
	Settings Settings // of the request's site, with those of the host and the proxy
	Steps    []Step
	Notices  []string // what the request removes, or keeps although it omits it; shown before the steps
	Warnings []string
	Unmet    bool // a warning reports a setting that does not apply

	machine      *Machine
	state        *state
	request      Request
	saved, next  sites
	newCluster   bool      // this run creates the host
	sitesWritten time.Time // when the proxy was asked to order the missing certificates
}

// NewPlan checks a valid request against the machine, and changes nothing.
func NewPlan(ctx context.Context, m *Machine, r Request) (*Plan, error) {
	saved, err := loadState(m)
	if err != nil {
		return nil, err
	}
	p := &Plan{machine: m, state: saved, request: r, saved: saved.sites}
	if p.next, err = r.resolve(p.saved); err != nil {
		return nil, err
	}
	if p.isNewProxy() {
		p.next.First.Compress = true
	}
	p.Settings = p.next.find(r.Service)
	p.Settings.Listen, p.Settings.Advertise = p.next.First.Listen, p.next.First.Advertise
	if r.Remove {
		return p, p.planRemoval()
	}
	if err := p.preflight(ctx, r); err != nil {
		return nil, err
	}
	return p, p.planSite(ctx)
}

func (p *Plan) planSite(ctx context.Context) error {
	r, joined := p.request, p.Settings.Joined()
	p.planUsers(ctx)
	if joined {
		p.planJoin(r.Join)
	} else if err := p.planHost(r.Advertise != ""); err != nil {
		return err
	}
	if err := p.planBrowser(); err != nil {
		return err
	}
	if err := p.planApplication(); err != nil {
		return err
	}
	// The site keeps its old domains until the new ones work.
	dropped, interim := p.droppedDomains(), p.next.find(r.Service)
	interim.Domains = slices.Concat(interim.Domains, dropped)
	if !joined {
		if err := p.planProxyFiles(p.next.with(interim)); err != nil {
			return err
		}
		p.warnAboutRules(ctx)
	}
	p.planSave(p.next.with(interim))
	p.addCommand("reload systemd", "systemctl", "daemon-reload")
	if !joined {
		p.planStart(socketUnit)
		p.planStart(proxyUnit)
	}
	if r.Start != "" { // before the certificates, which require the DNS records to point here
		p.planStart(p.Settings.Service + "@" + r.Start + ".service")
	}
	for _, w := range p.Settings.Workers {
		p.planStart(WorkerUnit(p.Settings.Service, w.Name))
	}
	p.planCertificates()
	if len(dropped) > 0 {
		p.add("stop serving "+strings.Join(dropped, " and "), func(context.Context) error { return p.writeSites(p.next) })
		p.planSave(p.next)
	}
	return nil
}

// droppedDomains lists the domains that the request replaces with others.
func (p *Plan) droppedDomains() []string {
	site := p.Settings
	if !p.saved.serves(site.Service) || len(site.Domains) == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.saved.find(site.Service).Domains), func(domain string) bool { return slices.Contains(site.Domains, domain) })
}

// planSave follows the changes of the users' files, which require the previous settings.
func (p *Plan) planSave(s sites) {
	p.add("save the settings in "+stateFile, func(context.Context) error {
		p.state.sites = s
		return p.state.save(p.machine)
	})
}

func (p *Plan) add(description string, do func(context.Context) error) {
	p.Steps = append(p.Steps, Step{description, do})
}

func (p *Plan) addCommand(description string, command ...string) {
	p.add(description, func(ctx context.Context) error { return p.machine.do(ctx, command...) })
}

// unmetf warns about a setting that the user's own files keep from applying.
func (p *Plan) unmetf(format string, args ...any) {
	p.Unmet = true
	p.warnf(format, args...)
}

func (p *Plan) warnf(format string, args ...any) {
	p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
}

func (p *Plan) planApplication() error {
	template, err := p.machine.read(runTemplate)
	if err != nil {
		return err
	}
	if err := p.planRunUnit(template); err != nil {
		return err
	}
	old, s := p.saved.find(p.Settings.Service), p.Settings
	if err := p.planFiles([]file{applicationDropIn(s, p.next.First)}); err != nil {
		return err
	}
	if err := p.planEngine(); err != nil {
		return err
	}
	if err := p.planWorkers(); err != nil {
		return err
	}
	changed := old.Health != s.Health || old.Remote != s.Remote || !slices.Equal(old.Command, s.Command)
	if old.Engine != "" {
		changed = changed || old.Port != s.Port || !slices.Equal(old.ImageCommand, s.ImageCommand)
	}
	newHost := old.HealthHost != s.HealthHost && s.Health != ""
	if newHost && p.saved.serves(s.Service) {
		p.warnf("from its next start, each version gets health checks for the host name %s; add that to the application's allowed hosts", s.HealthHost)
	}
	if changed && p.saved.serves(s.Service) {
		p.warnf("running versions keep their settings until you run: systemctl try-restart '%s@*'. "+
			"Every version gets the new ones at its next start; to change only one version, use /etc/dona/%[1]s@VARIANT.env instead", s.Service)
	}
	return p.planApplicationEnv()
}

func (p *Plan) writeSites(s sites) error {
	p.sitesWritten = time.Now()
	return p.machine.write(sitesFile, "# Generated by dona setup, which overwrites this file.\n"+s.names().String(), 0o644)
}

// planProxyFiles always writes the list of sites, which makes the proxy repeat its failed orders.
func (p *Plan) planProxyFiles(served sites) error {
	p.add("write "+sitesFile, func(context.Context) error { return p.writeSites(served) })
	if err := p.planFiles(proxyFiles(p.next.First)); err != nil {
		return err
	}
	return p.planProxyEnv()
}

func (p *Plan) planCertificates() {
	if p.Settings.Joined() || p.Settings.Listen != "" {
		return
	}
	for _, domain := range p.Settings.Domains {
		p.add("check the certificate of "+domain, func(ctx context.Context) error { return p.checkCertificate(ctx, domain) })
	}
}

// planStart enables a unit and waits until it is ready. It restarts the unit only if its
// settings have changed.
func (p *Plan) planStart(unit string) {
	m := p.machine
	p.add("enable and start "+unit, func(ctx context.Context) error {
		if err := m.do(ctx, "systemctl", "enable", unit); err != nil { // this also reloads systemd
			return err
		}
		verb := "start"
		if p.state.Restart[unit] {
			verb = "restart"
		}
		if err := m.do(ctx, "systemctl", verb, unit); err != nil {
			if lines := m.log(ctx, unit, "--lines=3"); len(lines) > 0 {
				return fmt.Errorf("it failed; journalctl -u %s ends with: %s", unit, strings.Join(lines, " | "))
			}
			return err
		}
		delete(p.state.Restart, unit)
		return p.state.save(m)
	})
}
