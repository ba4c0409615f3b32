package servicecmd

import (
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
)

// showStable prints an empty line before the first release, so that one script covers that too.
func showStable(a *cliapp.App, c *cliapp.Conn, service string) error {
	reply, err := c.StatusIfExists(service)
	if err != nil {
		return err
	}
	name := render.StableVariant(reply)
	return a.PrintResult(map[string]string{"stable_variant": name}, render.Clean(name))
}
