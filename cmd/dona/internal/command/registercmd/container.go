package registercmd

import (
	"cmp"
	"context"
	"net"
	"os"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
)

// An ownedContainer runs an image that dona ship has installed, in place of the command.
type ownedContainer struct {
	engine container.Engine
	spec   *container.Spec
	name   string
}

// openContainer removes what an earlier run has left. It returns nil unless the site has an engine
// and the version is an image, so a site's earlier directories keep their command.
func openContainer(ctx context.Context, a *cliapp.App, service, variant string) (*ownedContainer, error) {
	namesFile := a.Getenv(container.NamesVariable)
	if namesFile == "" {
		return nil, nil
	}
	image, err := container.ReadImage(".")
	if image == nil {
		return nil, err
	}
	variables, err := listedVariables(namesFile)
	if err != nil {
		return nil, err
	}
	c := &ownedContainer{engine: container.NewEngine(os.Environ()), name: container.Name(service, variant)}
	if c.spec, err = c.engine.NewSpec(ctx, service, image, variables); err != nil {
		return nil, err
	}
	// docker image prune -a removes the tag of an image that is in use, and users' own units refer to it.
	if err := c.engine.Keep(ctx, image, container.Tag(service, variant)); err != nil {
		a.Warnf("cannot tag the image: %v", err)
	}
	return c, c.engine.Remove(ctx, c.name)
}

// listedVariables ignores the names that are not set. Those are lines of a longer value, which
// must not become arguments.
func listedVariables(namesFile string) (map[string]string, error) {
	text, err := os.ReadFile(namesFile)
	if err != nil {
		return nil, err
	}
	names := strings.Fields(strings.ReplaceAll(string(text), "=", " "))
	variables := map[string]string{}
	for _, name := range append(names, container.ArgsVariable, container.CommandVariable, container.PortVariable) {
		if value, set := os.LookupEnv(name); set {
			variables[name] = value
		}
	}
	return variables, nil
}

// chooseCommand returns the user's own command if c is nil. Otherwise it adapts the supervisor to
// the container, and returns the command that starts that.
func (o *options) chooseCommand(c *ownedContainer, own []string) ([]string, error) {
	if c == nil {
		o.warnings = container.Warnings(own)
		return own, nil
	}
	if len(o.sidecar.Calls) > 0 {
		return nil, cliapp.Usagef("--call cannot be used with a container of dona ship, whose loopback is not this machine's")
	}
	address, err := net.ResolveTCPAddr("tcp", cmp.Or(o.AppAddress, o.Endpoint.Address))
	if err != nil {
		return nil, cliapp.Configf("cannot publish the container's port: %v", err)
	}
	o.OwnPort = 0
	o.AwaitHTTP = true
	o.tests.runner.Container = c.engine.NewTests(c.spec, o.Endpoint.Service, o.Endpoint.Variant)
	o.Terminate = func(ctx context.Context) error { return c.engine.Stop(ctx, c.name, o.StopTimeout) }
	return c.spec.Serve(c.name, address.String()), nil
}
