package pluginadmin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/wiring/loop"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	inventoryEvery = 2 * time.Second
	// skewEvery is how many inventories pass between comparisons with other hosts.
	skewEvery = 3
)

// Loops returns the loops that keep Installed and the plugins' secrets current.
func (m *Manager) Loops() []loop.Loop {
	return []loop.Loop{loop.New("plugin inventory", m.runInventory), loop.New("plugin secrets", m.watchSecrets)}
}

// Installed returns the latest inventory, or nil if there is none. It does not block.
func (m *Manager) Installed() *statev1.HostPlugins { return m.installed.Load() }

// runInventory lists the installed plugins for the membership record, and raises
// an alarm while the hosts differ.
func (m *Manager) runInventory(ctx context.Context) error {
	if !m.store.Shared {
		return nil
	}
	tick := time.NewTicker(inventoryEvery)
	defer tick.Stop()
	for i := 0; ; i++ {
		m.installed.Store(m.installedPlugins(ctx))
		if i%skewEvery == 0 {
			m.checkSkew(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (m *Manager) checkSkew(ctx context.Context) {
	hosts, err := m.peerPlugins(ctx)
	if err != nil {
		return // the store has its own alarm
	}
	hosts[m.store.HostID] = m.installed.Load()
	skew := pluginSkew(hosts)
	if m.o.Managed != nil { // cluster plugins have their own alarm, which allows time for a change
		for _, id := range m.o.Managed.List(ctx, nil) {
			skew = slices.DeleteFunc(skew, func(line string) bool { return strings.HasPrefix(line, id.String()+" ") })
		}
		for _, name := range m.o.Managed.Commands() {
			skew = slices.DeleteFunc(skew, func(line string) bool { return strings.HasPrefix(line, "command/"+name+" ") })
		}
	}
	if len(skew) > 0 {
		m.o.Alarms.Raise("plugins/skew", "plugins differ between hosts: "+strings.Join(skew[:min(len(skew), 10)], "; "))
	} else {
		m.o.Alarms.Clear("plugins/skew")
	}
}

func (m *Manager) installedPlugins(ctx context.Context) *statev1.HostPlugins {
	all, dir := new(statev1.HostPlugins), m.dir
	if dir == nil {
		return all
	}
	// Not m.List: its search is rate-limited, so polling would delay the discovery
	// of a plugin that an operator has just installed.
	statuses := map[plugins.ID]*donav1.PluginStatus{}
	for _, p := range m.Statuses() {
		statuses[plugins.ID{Kind: plugins.Kind(p.Kind), Name: p.Name}] = p
	}
	for _, id := range dir.List(ctx, nil) {
		p := cmp.Or(statuses[id], &donav1.PluginStatus{Source: string(plugins.SourceFile), State: string(plugins.StateStopped)})
		if p.Source != string(plugins.SourceFile) {
			continue
		}
		if p.Pid == 0 { // report what would start
			file, err := dir.Look(id)
			if err != nil {
				continue
			}
			p.Version, p.Digest = file.Version, file.Digest
		}
		all.Plugins = append(all.Plugins, &statev1.HostPlugin{
			Kind: string(id.Kind), Name: id.Name, Version: p.Version, Source: p.Source, State: p.State, Digest: p.Digest,
			Reason: p.Reason, LastError: p.LastError, LastErrorUnix: p.LastErrorUnix,
		})
	}
	for _, name := range dir.Commands() {
		if c, err := dir.Command(name); err == nil {
			sum := sha256.Sum256(fmt.Appendf(nil, "%s %q", c.Digest, c.Args))
			all.Plugins = append(all.Plugins, &statev1.HostPlugin{
				Kind: "command", Name: name, Version: fmt.Sprintf("%x", sum[:4]), Source: string(plugins.SourceFile), State: string(plugins.StateReady), Digest: c.Digest,
			})
		}
	}
	return all
}

// peerPlugins returns the inventories of the other live hosts that report one.
func (m *Manager) peerPlugins(ctx context.Context) (map[string]*statev1.HostPlugins, error) {
	hosts := map[string]*statev1.HostPlugins{}
	peers, err := m.store.Peers(ctx)
	for _, peer := range peers {
		if peer.Installed != nil {
			hosts[peer.Id] = peer.Installed
		}
	}
	return hosts, err
}

// pluginSkew describes each plugin that is missing or has another version on some host.
// Digests of plugins are not compared, because they differ between platforms.
func pluginSkew(hosts map[string]*statev1.HostPlugins) (lines []string) {
	versions := map[string]map[string]string{} // by plugin and host
	for host, installed := range hosts {
		for _, p := range installed.GetPlugins() {
			id := p.Kind + "/" + p.Name
			if versions[id] == nil {
				versions[id] = map[string]string{}
			}
			versions[id][host] = p.Version
		}
	}
	for _, id := range slices.Sorted(maps.Keys(versions)) {
		var parts []string
		distinct := map[string]bool{}
		for _, host := range slices.Sorted(maps.Keys(hosts)) {
			version, installed := versions[id][host]
			if !installed {
				version = "missing"
			}
			if version != "" { // unknown until an unpinned plugin starts
				distinct[version], parts = true, append(parts, version+" on "+host)
			}
		}
		if len(distinct) > 1 {
			lines = append(lines, id+" is "+strings.Join(parts, ", "))
		}
	}
	return lines
}

// OtherHosts lists the plugins of the other hosts; none while the store is unavailable.
func (m *Manager) OtherHosts(ctx context.Context) (list []*donav1.PluginStatus) {
	if !m.store.Shared {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	hosts, _ := m.peerPlugins(ctx)
	for _, host := range slices.Sorted(maps.Keys(hosts)) {
		theirs := hosts[host].Plugins
		for _, x := range theirs {
			list = append(list, &donav1.PluginStatus{
				HostId: host, Kind: x.Kind, Name: x.Name, Version: x.Version, Source: x.Source, State: x.State, Digest: x.Digest,
				Reason: x.Reason, LastError: x.LastError, LastErrorUnix: x.LastErrorUnix,
			})
		}
		for _, own := range m.installed.Load().GetPlugins() {
			if !slices.ContainsFunc(theirs, func(x *statev1.HostPlugin) bool { return x.Kind == own.Kind && x.Name == own.Name }) {
				list = append(list, &donav1.PluginStatus{HostId: host, Kind: own.Kind, Name: own.Name, State: "missing"})
			}
		}
	}
	return list
}
