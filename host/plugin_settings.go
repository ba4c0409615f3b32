package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/shared/backend"
	"github.com/dodona-project/dodona/sdk/shared/secretfile"
)

// maxServersLen keeps the servers within what one environment variable can hold.
const maxServersLen = 120 << 10

var (
	shellVariable    = regexp.MustCompile(`^\$\{\w+\}$`)
	credentialHeader = regexp.MustCompile(`(?i)auth|key|token|secret|password|cookie`)
)

// pluginState is what the host keeps about its plugins outside the supervisor.
type pluginState struct {
	dir       *external.Dir // nil without plugins.dir
	installed atomic.Pointer[statev1.HostPlugins]

	reloading sync.Mutex
	reloaded  atomic.Pointer[config.Config]  // nil before the first reload
	load      func() (*config.Config, error) // nil: only secret files are read again
}

// SetConfigLoader tells the host how to read its configuration again when plugins are
// reloaded. Call it before Run.
func (h *Host) SetConfigLoader(load func() (*config.Config, error)) { h.pluginState.load = load }

// ReloadPlugins reads the plugin settings and their secrets again, and replaces the
// processes of plugins whose settings changed. Invalid settings change nothing. Errors
// are also logged.
func (h *Host) ReloadPlugins(ctx context.Context) error {
	changed, err := h.reconfigurePlugins()
	if err != nil {
		return err
	}
	return errors.Join(h.reloadEach(ctx, changed)...)
}

func (h *Host) reloadEach(ctx context.Context, ids []plugins.ID) []error {
	errs := make([]error, len(ids))
	var reloads sync.WaitGroup
	for i, id := range ids {
		reloads.Go(func() { errs[i] = h.plugins.Reload(ctx, id.Kind, id.Name) })
	}
	reloads.Wait()
	return errs
}

func (h *Host) reconfigurePlugins() (changed []plugins.ID, err error) {
	h.pluginState.reloading.Lock()
	defer h.pluginState.reloading.Unlock()
	defer func() {
		if err == nil {
			h.log.Info("plugin settings reloaded", "changed", fmt.Sprint(changed))
			h.alarms.Clear("plugins/settings")
			return
		}
		h.log.Error("invalid configuration; keeping the previous plugin settings", "error", err)
		h.alarms.Raise("plugins/settings", "the plugin settings could not be reloaded; fix the error in the host's log and reload again")
		err = fmt.Errorf("keeping the previous plugin settings: %w", err)
	}()
	c := h.config
	if load := h.pluginState.load; load != nil {
		if c, err = load(); err != nil {
			return nil, err
		}
	}
	if c.PluginDir != h.config.PluginDir {
		return nil, errors.New("plugins.dir cannot change without a restart")
	}
	settings, err := h.pluginSettings(c)
	if err != nil {
		return nil, err
	}
	if changed, err = h.plugins.Reconfigure(settings); err == nil {
		h.pluginState.reloaded.Store(c)
	}
	return changed, err
}

// pluginSettings converts the plugins section and resolves its secrets.
func (h *Host) pluginSettings(c *config.Config) (map[plugins.ID]plugins.PluginConfig, error) {
	all := map[plugins.ID]plugins.PluginConfig{}
	var r secretResolver
	for _, id := range slices.Sorted(maps.Keys(c.Plugins)) {
		kind, name, _ := strings.Cut(id, "/")
		p, key := c.Plugins[id], "plugins."+kind+"."+name
		out := plugins.PluginConfig{
			Required: p.Required, Deadline: p.Deadline, MaxConcurrency: p.MaxConcurrency, OverrideBuiltin: p.OverrideBuiltin,
			AddressSpace: p.AddressSpace, Restricted: p.Restricted, ReadPaths: slices.Clone(p.ReadPaths),
			Env: r.all(key+".env", p.EnvFrom), Secrets: r.all(key+".secrets", p.Secrets),
		}
		for variable, value := range p.Env {
			if out.Env[variable] = value; shellVariable.MatchString(value) {
				h.log.Warn("${NAME} is passed on literally; write {env: NAME} to use a variable", "key", key+".env."+variable)
			}
		}
		if len(p.Servers) > 0 {
			r.servers(key+".servers", p.Servers, &out)
		}
		all[plugins.ID{Kind: plugins.Kind(kind), Name: name}] = out
	}
	if h.config.Dev {
		allowLoopback(plugins.Options{Builtins: builtin.All(), Plugins: all})
	}
	return all, errors.Join(r.errs...)
}

// A secretResolver reads secrets and collects the errors by configuration key.
type secretResolver struct{ errs []error }

func (r *secretResolver) check(key string, err error) {
	if err != nil {
		r.errs = append(r.errs, fmt.Errorf("%s: %w", key, err))
	}
}

func (r *secretResolver) one(key string, s config.Secret) string {
	value, err := s.Resolve()
	r.check(key, err)
	return value
}

func (r *secretResolver) all(key string, secrets map[string]config.Secret) map[string]string {
	values := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(secrets)) {
		values[name] = r.one(key+"."+name, secrets[name])
	}
	return values
}

func (r *secretResolver) servers(key string, configured []config.PluginServer, out *plugins.PluginConfig) {
	var servers []backend.Server
	for i, c := range configured {
		key := fmt.Sprintf("%s[%d]", key, i)
		s := backend.Server{
			URL: c.URL, Username: r.one(key+".username", c.Username), Password: r.one(key+".password", c.Password),
			BearerToken: r.one(key+".bearer_token", c.BearerToken), Headers: r.all(key+".headers", c.Headers),
			CAFile: c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile, ServerName: c.ServerName,
		}
		for _, name := range slices.Sorted(maps.Keys(c.Headers)) {
			if c.Headers[name].Value == "" || credentialHeader.MatchString(name) {
				s.SecretHeaders = append(s.SecretHeaders, name)
			}
		}
		if s.KeyFile != "" {
			_, err := secretfile.Read(s.KeyFile, maxServersLen)
			r.check(key+".key_file", err)
		}
		_, err := s.Transport()
		r.check(key, err)
		servers, out.Masked = append(servers, s), append(out.Masked, s.Secrets()...)
		out.ReadPaths = append(out.ReadPaths, s.CAFile, s.CertFile, s.KeyFile)
	}
	text, err := json.Marshal(servers)
	if len(text) > maxServersLen {
		err = fmt.Errorf("the servers and their secrets exceed %d bytes", maxServersLen)
	}
	r.check(key, err)
	out.HostEnv = map[string]string{backend.Env: string(text)}
}

// pluginAdmin is the API's view of the plugins.
type pluginAdmin struct {
	*plugins.Host
	host *Host
}

// Reload reloads the settings, the named plugin, and any other whose settings changed.
func (p pluginAdmin) Reload(ctx context.Context, kind plugins.Kind, name string) error {
	changed, err := p.host.reconfigurePlugins()
	if err != nil {
		return err
	}
	named := plugins.ID{Kind: kind, Name: name}
	others := slices.DeleteFunc(changed, func(id plugins.ID) bool { return id == named })
	done := make(chan error, 1)
	go func() { // new settings must take effect even if the caller leaves
		done <- p.host.reloadEach(context.WithoutCancel(ctx), append(others, named))[len(others)]
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
