package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

const (
	engineDropIn = ".d/06-setup-engine.conf"

	// UnitPath is the PATH of a unit, in which dona run finds docker.
	UnitPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

	privateLoopback = 28 // the first version of Docker that keeps a port on 127.0.0.1 from the local network
)

// Containers are the settings of a site whose versions are images.
type Containers struct {
	Engine       string   `json:"engine,omitempty"`
	Port         string   `json:"port,omitempty"`          // empty = the image's only one
	ImageCommand []string `json:"image_command,omitempty"` // empty = the image's own
}

func (c Containers) validateEngine() error {
	if !slices.Contains([]string{"", none, container.Docker}, c.Engine) {
		return fmt.Errorf("--engine must be %s or %s, got %q", container.Docker, none, c.Engine)
	}
	if port := updated("", c.Port); port != "" && !container.IsPort(port) {
		return fmt.Errorf("--port must be between 1 and 65535, or %s, got %q", none, port)
	}
	return nil
}

// resolveContainers gives the request's command to the images of a site with an engine. Its earlier
// directories keep theirs, so that they can still restart.
func (r Request) resolveContainers(c Containers) Containers {
	c.Engine = updated(c.Engine, r.Engine)
	c.Port = updated(c.Port, r.Port)
	switch {
	case c.Engine == "":
		return Containers{}
	case slices.Equal(r.Command, []string{none}):
		c.ImageCommand = nil
	case len(r.Command) > 0:
		c.ImageCommand = r.Command
	}
	return c
}

func (p *Plan) checkEngine(ctx context.Context) error {
	site, old := p.Settings, p.saved.find(p.Settings.Service)
	if site.Engine == "" {
		if updated("", p.request.Port) != "" {
			return errors.New("--port is the port inside a container, and requires --engine docker")
		}
		if old.Engine != "" {
			p.warnf("without an engine, the versions that are images cannot start again; ship a directory now")
		}
		p.Warnings = append(p.Warnings, container.Warnings(site.Command)...)
		return nil
	}
	if len(site.ImageCommand) > 0 && site.ImageCommand[0] == container.Docker {
		return errors.New("with --engine, the command runs inside the container; omit it, and put the flags of docker run in " + container.ArgsVariable)
	}
	version, err := p.machine.run(ctx, nil, "env", "PATH="+UnitPath, container.Docker, "version", "--format", "{{.Server.Version}}")
	if err != nil {
		return fmt.Errorf("--engine docker requires a running Docker; on Debian and Ubuntu, run apt install docker.io (%w)", err)
	}
	if p.machine.do(ctx, "getent", "group", container.Docker) != nil {
		return errors.New("--engine docker requires the group docker, which may use the engine's socket; rootless Docker and the snap are not supported")
	}
	major, _, _ := strings.Cut(version, ".")
	setsEngine := p.request.Engine != "" || old.Engine == ""
	if number, err := strconv.Atoi(major); err == nil && number < privateLoopback && setsEngine {
		p.warnf("before Docker %d, other machines on the same network segment can reach a container's port without the proxy, even on 127.0.0.1; "+
			"this is Docker %s, so upgrade it unless you trust that network", privateLoopback, version)
	}
	return nil
}

const engineUnit = `[Unit]
Wants=docker.service
After=docker.service

[Service]
# This group can control the whole machine. The container itself does not get it.
SupplementaryGroups=docker
# Only root can read the settings files, and dona run requires the names of their variables.
RuntimeDirectoryMode=0700
Environment=` + container.NamesVariable + `=%t/%N/variables
ExecStartPre=+/bin/sh -c 'umask 022; /bin/grep -ahosE "^[[:blank:]]*[[:alnum:]_]+[[:blank:]]*=" "/etc/dona/%p.env" "/etc/dona/%p@%i.env" >"%t/%N/variables" || true'
# The container is not a process of this unit, so it would outlive a killed dona run.
`

func (p *Plan) planEngine() error {
	site := p.Settings
	name := applicationUnit(site.Service) + engineDropIn
	if site.Engine == "" {
		p.planDelete(name)
		return nil
	}
	text := generatedHeader(applicationEnv(site.Service)) + engineUnit +
		`ExecStopPost=-/bin/sh -c 'docker rm --force --volumes "` + container.Name("%p", "%i") + `" >/dev/null 2>&1'` + "\n" +
		environmentLine(container.PortVariable, site.Port) +
		environmentLine(container.CommandVariable, envflags.Join(site.ImageCommand))
	return p.planFiles([]file{{name: name, text: text, mode: 0o644, overwrite: true}})
}
