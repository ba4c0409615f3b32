package host

import (
	"cmp"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/sdk/shared/backend"
)

// configuredServer reports whether an analysis provider's current settings list a URL.
func (h *Host) configuredServer(provider, target string) bool {
	u, err := url.Parse(target)
	servers := cmp.Or(h.pluginState.reloaded.Load(), h.config).Plugins["analysis/"+provider].Servers
	return err == nil && slices.ContainsFunc(servers, func(s config.PluginServer) bool { return backend.Server{URL: s.URL}.Covers(u) })
}
