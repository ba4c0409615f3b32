package setup

import (
	"context"
	"strings"
)

func (m *Machine) hasUser(ctx context.Context, name string) bool {
	return m.do(ctx, "id", "-u", name) == nil
}

// planUsers creates the site's user and directory.
func (p *Plan) planUsers(ctx context.Context) {
	name := p.Settings.Service
	if p.isRestored(ctx, p.saved.find(name)) {
		p.planRestoredUsers(ctx)
	} else {
		p.planUser(ctx, name)
	}
	if dir := "/srv/" + name; !p.machine.exists(dir) {
		p.addCommand("create "+dir, "install", "-d", "-m", "755", dir)
	}
}

func (p *Plan) planUser(ctx context.Context, name string) {
	if !p.machine.hasUser(ctx, name) {
		p.addCommand("create the user "+name, "useradd", "--system", "--user-group", "--no-create-home", "--comment", userComment,
			"--home-dir", stateDir(name), "--shell", "/usr/sbin/nologin", name)
	}
}

// isRestored reports whether the saved settings of a site come from another machine.
func (p *Plan) isRestored(ctx context.Context, site Settings) bool {
	if site.Service == "" {
		return false
	}
	lacksUnit := !site.Removed && !p.machine.exists(applicationUnit(site.Service))
	return lacksUnit || !p.machine.hasUser(ctx, site.Service)
}

// planRestoredUsers covers all sites, because a new user can get the ID that another site's files
// had on the old machine.
func (p *Plan) planRestoredUsers(ctx context.Context) {
	m := p.machine
	for _, site := range p.saved.all() {
		name := site.Service
		if !p.isRestored(ctx, site) {
			continue
		}
		p.planUser(ctx, name)
		p.planOwner(name, stateDir(name), "/srv/"+name)
	}
	if !m.exists(localUnits+proxyUnit+dropIn) && !p.Settings.Joined() {
		p.planOwner(hostUser, hostDir)
		p.planOwner(proxyUser, stateDir(proxyUser))
	}
}

// planOwner gives a user its state directory, and those files in the other directories that have
// the same previous owner or group, unless that is root.
func (p *Plan) planOwner(user, state string, others ...string) {
	m := p.machine
	if !m.exists(state) {
		return
	}
	// With the trailing slash, the directory itself can be a link. Links inside it are not followed.
	chown := func(ctx context.Context, dir string, args ...string) error {
		command := append([]string{"chown", "--recursive", "--no-dereference"}, args...)
		return m.do(ctx, append(command, dir+"/")...)
	}
	p.add("give "+state+" to the user "+user, func(ctx context.Context) error {
		previous, err := m.run(ctx, nil, "stat", "--format=%u :%g", state+"/")
		if err != nil {
			return err
		}
		owner, group, _ := strings.Cut(previous, " ")
		for _, dir := range others {
			for from, to := range map[string]string{owner: user, group: ":" + user} {
				if strings.TrimPrefix(from, ":") == "0" || !m.exists(dir) {
					continue
				}
				if err := chown(ctx, dir, "--from="+from, to); err != nil {
					return err
				}
			}
		}
		return chown(ctx, state, user+":") // last, so that a repeated run still finds the previous owner
	})
}
