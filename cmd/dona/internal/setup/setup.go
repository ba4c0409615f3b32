// Package setup prepares a systemd machine that has the Dodona package to serve a website.
// dona setup calls it. It runs the same commands that an operator would, and every step can be
// repeated after a failure.
package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

const (
	hostUnit     = "dona-host.service"
	proxyUnit    = "dona-proxy.service"
	socketUnit   = "dona-proxy.socket"
	operatorUnit = "dona-operator.timer"

	hostUser  = "dona-host"
	proxyUser = "dona-proxy" // also the service name in its identity
)

// A Step is one change or check.
type Step struct {
	Description string
	Do          func(context.Context) error
}

// A Plan lists the steps that bring a machine to the requested state.
type Plan struct {
	Settings Settings // the request, completed with the settings of the previous run
	Steps    []Step
	Warnings []string

	machine *Machine
	state   *state
}

// NewPlan checks a valid request against the machine, and changes nothing.
func NewPlan(ctx context.Context, m *Machine, r Request) (*Plan, error) {
	saved, err := loadState(m)
	if err != nil {
		return nil, err
	}
	p := &Plan{machine: m, state: saved}
	if p.Settings, err = r.resolve(saved.Settings); err != nil {
		return nil, err
	}
	if err := p.preflight(ctx, r); err != nil {
		return nil, err
	}
	p.planUser(ctx)
	if p.Settings.Joined() {
		p.planJoin(r.Join)
	} else if err := p.planHost(r.Advertise != ""); err != nil {
		return nil, err
	}
	p.add("save the settings in "+stateFile, func(context.Context) error {
		p.state.Settings = p.Settings
		return p.state.save(m)
	})
	if err := p.planApplication(); err != nil {
		return nil, err
	}
	if !p.Settings.Joined() {
		if err := p.planProxy(); err != nil {
			return nil, err
		}
	}
	if r.Start != "" {
		p.planStart(p.Settings.Service + "@" + r.Start + ".service")
	}
	return p, nil
}

func (p *Plan) add(description string, do func(context.Context) error) {
	p.Steps = append(p.Steps, Step{description, do})
}

func (p *Plan) addCommand(description string, command ...string) {
	p.add(description, func(ctx context.Context) error { return p.machine.do(ctx, command...) })
}

func (p *Plan) warnf(format string, args ...any) {
	p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
}

func (p *Plan) planUser(ctx context.Context) {
	name := p.Settings.Service
	if p.machine.do(ctx, "id", "-u", name) != nil {
		p.addCommand("create the user "+name, "useradd", "--system", "--user-group", "--no-create-home",
			"--home-dir", stateDir(name), "--shell", "/usr/sbin/nologin", name)
	}
	if dir := "/srv/" + name; !p.machine.exists(dir) {
		p.addCommand("create "+dir, "install", "-d", "-m", "755", dir)
	}
}

func (p *Plan) planApplication() error {
	template, err := p.machine.read(runTemplate)
	if err != nil {
		return err
	}
	if err := p.planRunUnit(template); err != nil {
		return err
	}
	if err := p.planFiles([]file{applicationEnv(p.Settings)}); err != nil {
		return err
	}
	old, s := p.state.Settings, p.Settings
	if old.Service != "" && (old.Health != s.Health || old.Remote != s.Remote || !slices.Equal(old.Command, s.Command)) {
		p.warnf("running versions keep their settings until you run: systemctl restart '%s@*'. "+
			"Every version gets the new ones at its next start; to change only one version, use /etc/dona/%[1]s@VARIANT.env instead", s.Service)
	}
	p.addCommand("reload systemd", "systemctl", "daemon-reload")
	return nil
}

func (p *Plan) planProxy() error {
	if err := p.planFiles(proxyFiles(p.Settings)); err != nil {
		return err
	}
	p.planStart(socketUnit)
	p.planStart(proxyUnit)
	for _, domain := range p.Settings.Domains {
		p.add("check the certificate of "+domain, func(ctx context.Context) error { return p.checkCertificate(ctx, domain) })
	}
	return nil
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
			if lines := m.log(ctx, "_SYSTEMD_UNIT="+unit); len(lines) > 0 {
				return fmt.Errorf("it failed; journalctl -u %s ends with: %s", unit, strings.Join(lines[max(0, len(lines)-3):], " | "))
			}
			return err
		}
		delete(p.state.Restart, unit)
		return p.state.save(m)
	})
}
