package config

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// attach reads KIND/NAME=SOCKET, more of them after commas.
func attach(c *Config, value string) error {
	c.Attach = nil
	if value == "" {
		return nil
	}
	all := map[string]string{}
	for one := range strings.SplitSeq(value, ",") {
		id, socket, _ := strings.Cut(one, "=")
		kind, name, _ := strings.Cut(id, "/")
		switch {
		case !slices.Contains(pluginKinds, kind) || name == "" || !filepath.IsAbs(socket):
			return fmt.Errorf("invalid value %q: expected KIND/NAME=SOCKET as printed by the plugin, such as analysis/my-check=/tmp/…, where KIND is one of %s", short(one), strings.Join(pluginKinds, ", "))
		case all[id] != "":
			return fmt.Errorf("specifies %s twice; use one socket per plugin", id)
		}
		all[id] = socket
	}
	c.Attach = all
	return nil
}
