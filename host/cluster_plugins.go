package host

import (
	"path/filepath"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/plugins/evaluation"
	"github.com/dodona-project/dodona/host/plugins/pins"
	"github.com/dodona-project/dodona/host/wiring/loop"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/trial"
)

// clusterPlugins is the host's part in the distribution of signed plugins.
type clusterPlugins struct {
	dir  *external.ClusterDir // nil if the host trusts no key
	pins *pins.Service        // nil until the store is usable
}

// openClusterPlugins opens the directory of cluster plugins, if the host trusts any key.
func (h *Host) openClusterPlugins() (err error) {
	h.cluster.dir, err = external.OpenCluster(filepath.Join(h.config.DataDir, "cluster-plugins"), h.config.PluginKeys, h.log.Named("cluster-plugins"))
	return err
}

func (h *Host) reloadSigningKeys(c *config.Config) { h.cluster.dir.SetKeys(c.PluginKeys) }

// followPluginPins creates the pin service and returns the loop of this host's member.
func (h *Host) followPluginPins(probes *trial.RecentProbes, checks *evaluation.Service) loop.Loop {
	h.cluster.pins = &pins.Service{
		Store: h.store.Store, Audit: h.store.Audit, HostID: h.store.HostID, Dir: h.cluster.dir,
		Hosts: h.store.Cluster.PeersWithin, PeerCredentials: h.identity.PeerCredentials(),
	}
	h.alarms.PollTexts("cluster-plugins", h.cluster.pins.Alarms)
	member := &external.Member{
		Dir: h.cluster.dir, LocalDir: h.plugins.LocalDir(), Host: h.plugins.Host, Reload: h.plugins.Reload,
		Cluster: h.cluster.pins, Mirror: true, Logger: h.log.Named("cluster-plugins"),
		Targets: []trial.Source{probes, checks},
	}
	return loop.New("cluster plugins", member.Run)
}
