package setup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// planRemoval stops a site and removes its units. Its user, files, identity and history stay, so
// that dona setup can add it again.
func (p *Plan) planRemoval() error {
	m, service := p.machine, p.Settings.Service
	if !p.Settings.Joined() {
		if err := p.planProxyFiles(p.next); err != nil {
			return err
		}
	}
	p.planSave(p.next)
	if !p.Settings.Joined() {
		p.planStart(proxyUnit)
		p.add("abort any rollout of "+service, func(ctx context.Context) error {
			_ = m.do(ctx, asOperator("rollout", "abort", service, "--reason", "the site was removed")...) // usually there is none
			return nil
		})
	}
	p.planWorkerRemoval(nil)
	p.add("stop and disable every version of "+service, func(ctx context.Context) error {
		enabled, _ := filepath.Glob(m.path(localUnits + "*.wants/" + service + "@*.service")) // the pattern is valid
		for _, link := range enabled {
			if err := m.do(ctx, "systemctl", "disable", "--no-reload", filepath.Base(link)); err != nil {
				return err
			}
		}
		return m.do(ctx, "systemctl", "stop", service+"@*.service")
	})
	unit := applicationUnit(service)
	p.planDelete(unit + engineDropIn)
	p.planDelete(unit + flagsDropIn)
	switch text, err := m.read(unit); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case digest(text) == p.state.Files[unit]:
		p.planDelete(unit)
	default:
		p.warnf("%s has your edits, and is kept", unit)
	}
	p.addCommand("reload systemd", "systemctl", "daemon-reload")
	return nil
}

func (p *Plan) planDelete(name string) {
	if !p.machine.exists(name) {
		return
	}
	p.add("delete "+name, func(context.Context) error {
		if err := os.Remove(p.machine.path(name)); err != nil {
			return err
		}
		if dir := filepath.Dir(name); dir+"/" != localUnits {
			_ = os.Remove(p.machine.path(dir)) // fails if the user has drop-ins there
		}
		return nil
	})
}
