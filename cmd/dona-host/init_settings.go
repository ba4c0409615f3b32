package main

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/text/secretfile"
)

// The host flags that init accepts and writes to the configuration.
var (
	initValueFlags = []string{"trust-domain", "grpc-listen", "http-listen", "bootstrap-listen", "bootstrap-reach",
		"store", "redis-cluster", "redis-replicas", "redis-server-name", "redis-sentinel-user", "identity-operator-ttl", "identity-renew-grace", "plugins-idle-timeout"}
	initPathFlags = []string{"redis-password-file", "redis-sentinel-password-file", "redis-ca-file", "redis-cert-file", "redis-key-file",
		"identity-ca-cert", "identity-ca-key", "attestation-key"}
)

const replicationOnlyFlag = "redis-replication-only"

// initSettings are the flags of dona-host init.
type initSettings struct {
	given  map[string]string // by host flag
	join   string            // directory with an existing cluster's keys
	config *config.Config    // set by check

	pluginKeyFile string
	pluginKeys    []ed25519.PublicKey // to trust instead of a generated key; set by check
}

func (s *initSettings) register(flags *flag.FlagSet) {
	s.given = map[string]string{}
	for _, name := range initValueFlags {
		flags.Func(name, "", func(v string) error { s.given[name] = v; return nil })
	}
	for _, name := range initPathFlags {
		flags.Func(name, "", func(v string) (err error) { s.given[name], err = filepath.Abs(v); return err })
	}
	flags.BoolFunc(replicationOnlyFlag, "", func(v string) error { s.given[replicationOnlyFlag] = v; return nil })
	flags.Func("san", "", func(v string) error {
		s.given["identity-sans"] = strings.TrimPrefix(s.given["identity-sans"]+","+v, ",")
		return nil
	})
	flags.StringVar(&s.join, "join", "", "")
	flags.StringVar(&s.pluginKeyFile, "plugin-public-key", "", "")
}

func initFlagHelp() string {
	var help strings.Builder
	for _, name := range slices.Concat(initValueFlags[1:], []string{replicationOnlyFlag}, initPathFlags) {
		help.WriteString("  --" + name + "\n")
	}
	return help.String()
}

// check validates the flags before anything is created.
func (s *initSettings) check() (err error) {
	s.config, err = config.Load("", nil, s.given)
	var wrong *config.Error
	if errors.As(err, &wrong) && len(wrong.Problems) > 0 {
		p := wrong.Problems[0]
		if !strings.HasPrefix(p.Where, "--") {
			p.Where = p.Key
		}
		return fmt.Errorf("%s %s", strings.Replace(p.Where, "--identity-sans", "--san", 1), p.Text)
	}
	if err == nil && s.join != "" && s.config.Store == "embedded" {
		return errors.New("--join requires --store with the cluster's Redis URL")
	}
	if err != nil {
		return err
	}
	return s.readPluginKeys()
}

// yaml returns the configuration file.
func (s *initSettings) yaml(dataDir string) []byte {
	scalar := func(v string) string {
		if v != "" && strings.Trim(v, "0123456789.:") == "" && v[0] != ':' {
			return v // a number or an IPv4 address
		}
		text, _ := json.Marshal(v) // a JSON string is a YAML string
		return string(text)
	}
	text := fmt.Appendf(nil, `# Written by dona-host init. docs/reference/configuration.md lists all settings.
trust_domain: %s
data_dir: %s

# Use non-loopback addresses to accept connections from other machines.
grpc:
  listen: %s
http:
  listen: %s
`, s.config.TrustDomain, scalar(dataDir), scalar(s.config.GRPCListen), scalar(s.config.HTTPListen))
	for _, setting := range config.Settings() {
		if v, ok := s.given[setting.Flag]; ok && !slices.Contains([]string{"trust_domain", "grpc.listen", "http.listen"}, setting.Key) {
			text = fmt.Appendf(text, "%s: %s\n", setting.Key, scalar(v))
		}
	}
	return fmt.Appendf(text, "\n# Install plugins here with dona plugin install.\nplugins.dir: %s\n", scalar(filepath.Join(filepath.Dir(dataDir), pluginFolder)))
}

// copyKeys copies the keys of the cluster to join, and reports all that are missing.
// Keys that the configuration names are used in place.
func (s *initSettings) copyKeys(dataDir string) error {
	var names, missing []string
	entries, _ := os.ReadDir(filepath.Join(s.join, "ca")) // reported as missing below
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".pem") && !strings.HasPrefix(e.Name(), ".") {
			names = append(names, filepath.Join("ca", e.Name()))
		}
	}
	if len(names) == 0 && s.config.CACert == "" {
		missing = append(missing, "ca/*.pem")
	}
	if s.config.AttestationKey == "" {
		names = append(names, "attestation.key")
		if _, err := os.Stat(filepath.Join(s.join, "attestation.key")); err != nil {
			missing = append(missing, "attestation.key")
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%w: cannot read %s in %s; copy them from a backup, or from the data directory of a host that has been started", store.ErrRefused, strings.Join(missing, " and "), s.join)
	}
	if err := os.MkdirAll(filepath.Join(dataDir, "ca"), 0o700); err != nil {
		return err
	}
	for _, name := range names {
		key, err := secretfile.ReadKey(filepath.Join(s.join, name), 1<<20)
		if err != nil {
			return fmt.Errorf("%w: %w", store.ErrRefused, err)
		}
		if err := datadir.WriteFile(filepath.Join(dataDir, name), key); err != nil {
			return err
		}
	}
	return nil
}

const pluginFolder = "plugins"
