package pluginadmin

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/spec/backend"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// maxServersLen keeps the servers within what one environment variable can hold.
const maxServersLen = 120 << 10

var (
	shellVariable    = regexp.MustCompile(`^\$\{\w+\}$`)
	credentialHeader = regexp.MustCompile(`(?i)auth|key|token|secret|password|cookie`)
)

// settings converts the plugins section and resolves its secrets.
func (m *Manager) settings(c *config.Config, files *secretfile.Watcher) (map[plugins.ID]plugins.PluginConfig, error) {
	all := map[plugins.ID]plugins.PluginConfig{}
	r := secretResolver{files: files}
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
				m.o.Logger.Warn("${NAME} is passed on literally; write {env: NAME} to use a variable", "key", key+".env."+variable)
			}
		}
		if len(p.Servers) > 0 {
			r.servers(key+".servers", p.Servers, &out)
		}
		all[plugins.ID{Kind: plugins.Kind(kind), Name: name}] = out
	}
	if m.o.Config.Dev {
		allowLoopback(plugins.Options{Builtins: builtin.All(), Plugins: all})
	}
	if m.o.Config.Dev || onlyLocalClients(m.o.Config) {
		allowLoopbackFor(all, plugins.ID{Kind: plugins.KindAnalysis, Name: rehearse.Provider})
	}
	return all, errors.Join(r.errs...)
}

// allowLoopback lets the built-in probes check loopback addresses, where the services of a
// development host run, unless the configuration specifies what they may check.
func allowLoopback(o plugins.Options) {
	for _, b := range o.Builtins {
		if id := builtinID(b); id.Kind == plugins.KindProbe {
			allowLoopbackFor(o.Plugins, id)
		}
	}
}

func allowLoopbackFor(all map[plugins.ID]plugins.PluginConfig, id plugins.ID) {
	c := all[id]
	if _, set := c.Env[builtin.ProbeAllow]; set {
		return
	}
	env := map[string]string{builtin.ProbeAllow: "loopback"}
	maps.Copy(env, c.Env)
	c.Env = env
	all[id] = c
}

// onlyLocalClients reports whether every registrant can reach the host's loopback addresses anyway.
func onlyLocalClients(c *config.Config) bool {
	address, err := netip.ParseAddrPort(c.GRPCListen)
	return err == nil && address.Addr().IsLoopback()
}

func builtinID(b *plugin.Plugin) plugins.ID {
	kind, _ := plugins.KindOf(b.Kind())
	return plugins.ID{Kind: kind, Name: b.Name()}
}

// A secretResolver reads secrets and collects the errors by configuration key.
type secretResolver struct {
	files *secretfile.Watcher
	errs  []error
}

func (r *secretResolver) check(key string, err error) {
	if err != nil {
		r.errs = append(r.errs, fmt.Errorf("%s: %w", key, err))
	}
}

func (r *secretResolver) one(key string, s config.Secret) (value string) {
	var err error
	if s.File != "" {
		value, err = r.files.Value(s.File, s.Resolve)
	} else {
		value, err = s.Resolve()
	}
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
		s.Name, s.SigV4, s.OAuth2 = c.Name, r.sigV4(key+".sigv4", c.SigV4), r.oauth2(key+".oauth2", c.OAuth2, out)
		for _, name := range slices.Sorted(maps.Keys(c.Headers)) {
			if c.Headers[name].Value == "" || credentialHeader.MatchString(name) {
				s.SecretHeaders = append(s.SecretHeaders, name)
			}
		}
		if s.KeyFile != "" {
			_, err := secretfile.ReadKey(s.KeyFile, maxServersLen)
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
