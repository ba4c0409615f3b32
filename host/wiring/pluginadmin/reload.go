package pluginadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/spec/backend"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/plugins"
)

// SetConfigLoader sets the function that reads the configuration on each reload.
func (m *Manager) SetConfigLoader(load func() (*config.Config, error)) { m.load = load }

// ReloadChanged reloads the settings and the plugins whose settings changed.
func (m *Manager) ReloadChanged(ctx context.Context) error {
	changed, err := m.reconfigure(plugins.ID{Kind: plugins.KindStrategy, Name: service.DefaultStrategy})
	if err != nil {
		return err
	}
	return errors.Join(m.reloadEach(ctx, changed)...)
}

// Reload reloads the settings, the named plugin, and any other whose settings changed.
func (m *Manager) Reload(ctx context.Context, kind plugins.Kind, name string) error {
	named := plugins.ID{Kind: kind, Name: name}
	changed, err := m.reconfigure(named)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(changed, func(id plugins.ID) bool { return id == named })
	done := make(chan error, 1)
	go func() { // new settings must take effect even if the caller leaves
		done <- m.reloadEach(context.WithoutCancel(ctx), append(others, named))[len(others)]
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *Manager) reloadEach(ctx context.Context, ids []plugins.ID) []error {
	errs := make([]error, len(ids))
	var reloads sync.WaitGroup
	for i, id := range ids {
		reloads.Go(func() { errs[i] = m.Host.Reload(ctx, id.Kind, id.Name) })
	}
	reloads.Wait()
	return errs
}

// reconfigure reads the settings again. If they are invalid, its alarm advises a reload of retry,
// because the reload of any plugin reads all settings.
func (m *Manager) reconfigure(retry plugins.ID) (changed []plugins.ID, err error) {
	m.reloading.Lock()
	defer m.reloading.Unlock()
	defer func() {
		if err == nil {
			m.o.Logger.Info("plugin settings reloaded", "changed", fmt.Sprint(changed))
			m.o.Alarms.Clear(settingsAlarm)
			return
		}
		m.o.Logger.Error("invalid configuration; keeping the previous plugin settings", "error", err)
		m.o.Alarms.RaiseAlarm(settingsAlarm, reloadAlarm(retry, "the plugin settings could not be reloaded; fix the error in the host's log"))
		err = fmt.Errorf("keeping the previous plugin settings: %w", err)
	}()
	c := m.o.Config
	if load := m.load; load != nil {
		if c, err = load(); err != nil {
			return nil, err
		}
	}
	if c.PluginDir != m.o.Config.PluginDir {
		return nil, errors.New("plugins.dir cannot change without a restart")
	}
	secrets := new(secretfile.Watcher)
	settings, err := m.settings(c, secrets)
	if err != nil {
		return nil, err
	}
	if changed, err = m.Host.Reconfigure(settings); err == nil {
		m.reloaded.Store(c)
		m.secrets, m.rotationErr = secrets, nil
		if m.o.OnReload != nil {
			m.o.OnReload(c)
		}
	}
	return changed, err
}

// ConfiguredServer reports whether an analysis provider's current settings list a URL.
func (m *Manager) ConfiguredServer(provider, target string) bool {
	u, err := url.Parse(target)
	servers := cmp.Or(m.reloaded.Load(), m.o.Config).Plugins["analysis/"+provider].Servers
	return err == nil && slices.ContainsFunc(servers, func(s config.PluginServer) bool { return backend.Server{URL: s.URL}.Covers(u) })
}
