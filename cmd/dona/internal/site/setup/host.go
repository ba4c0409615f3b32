package setup

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

const (
	hostDir     = "/var/lib/dona"
	hostConfig  = hostDir + "/dona.yaml"
	operatorDir = hostDir + "/admin/operator"

	// OperatorLink points to the operator's identity. dona uses it if no host or credential is set.
	OperatorLink = "/etc/dona/operator"

	grpcPort      = "7600"
	bootstrapPort = "7601"
	// APIPort is the host's HTTPS port, which accepts API tokens.
	APIPort = "7602"

	// renewGrace is the longest allowed, because machines keep no token to enroll again with.
	renewGrace = "720h"
)

func (p *Plan) planHost(open bool) error {
	m := p.machine
	if !m.exists(hostConfig) {
		p.newCluster = true
		p.add("create a key for signing plugins in "+signingkey.MachineFile, m.createPluginKey)
		p.addCommand("create a host with mTLS in "+hostDir, as(hostUser, "dona-host", "init", hostDir,
			"--plugin-public-key", pluginPublicKey, "--identity-renew-grace", renewGrace)...)
	}
	changes, err := p.hostChanges(open)
	if err != nil {
		return err
	}
	if len(changes) > 0 {
		description := fmt.Sprintf("set %s in %s, which restarts the host", strings.Join(slices.Sorted(maps.Keys(changes)), ", "), hostConfig)
		if open {
			description = "accept other machines: " + description
		}
		p.add(description, func(ctx context.Context) error { return p.editHostConfig(ctx, changes) })
	}
	if err := p.planFiles(hostFiles()); err != nil {
		return err
	}
	p.planStart(hostUnit)
	p.addCommand("renew the operator's identity", as(hostUser, "dona-host", "operator", hostDir)...)
	p.planStart(operatorUnit)
	if !m.exists(OperatorLink) {
		p.add("make it root's default identity with "+OperatorLink, func(context.Context) error {
			return os.Symlink(operatorDir, m.path(OperatorLink))
		})
	}
	for _, service := range []string{p.Settings.Service, proxyUser} {
		p.planIdentity(service, func(ctx context.Context) (credential, error) { return m.newCredential(ctx, service) })
	}
	return nil
}

// hostChanges returns the settings that open the host to other machines, if open is set,
// and that let an open host rehearse.
// It replaces only default listeners, and only adds to the certificate's names.
func (p *Plan) hostChanges(open bool) (map[string]string, error) {
	path := "" // a new host has the defaults
	if p.machine.exists(hostConfig) {
		path = p.machine.path(hostConfig)
	}
	c, err := config.Load(path, nil, nil)
	if err != nil {
		return nil, err
	}
	changes := map[string]string{}
	for _, l := range []struct{ key, address, port string }{
		{"grpc.listen", c.GRPCListen, grpcPort}, {"bootstrap.listen", c.BootstrapListen, bootstrapPort}, {"http.listen", c.HTTPListen, APIPort},
	} {
		ip, port, _ := net.SplitHostPort(l.address)
		standard := port == l.port && slices.Contains([]string{"127.0.0.1", "0.0.0.0", "::"}, ip)
		switch {
		case !standard && l.port != APIPort: // setup does not call the HTTPS listener
			return nil, fmt.Errorf("%s in %s is %s, but dona setup requires port %s on 127.0.0.1 or on all addresses", l.key, hostConfig, l.address, l.port)
		case standard && ip == "127.0.0.1":
			changes[l.key] = "0.0.0.0:" + port // includes IPv6
		}
	}
	if !open {
		clear(changes)
	}
	// The application on this machine has a loopback address, which an open host does not call by default.
	plugin, configured := c.Plugins["analysis/"+rehearse.Provider]
	if len(plugin.Secrets) > 0 { // the passwords of explore_login are no choice of addresses
		configured = len(plugin.Env)+len(plugin.EnvFrom) > 0
	}
	rehearses := slices.ContainsFunc(p.next.serving(), func(s Settings) bool { return s.Rehearse })
	if p.Settings.Advertise != "" && rehearses && !configured {
		changes["plugins.analysis."+rehearse.Provider+".env.PROBE_ALLOW"] = "loopback"
	}
	if !open {
		return changes, nil
	}
	if !c.BootstrapPublic {
		changes["bootstrap.reach"] = "tls"
	}
	if name := p.Settings.Advertise; !slices.Contains(c.SANs, name) {
		changes["identity.sans"] = strings.Join(append(c.SANs, name), ",")
	}
	return changes, nil
}

// editHostConfig keeps the other settings and the comments, and replaces the file only with a
// valid one.
func (p *Plan) editHostConfig(ctx context.Context, changes map[string]string) error {
	m := p.machine
	text, err := m.readHostFile(hostConfig)
	if err != nil {
		return err
	}
	if text, err = setYAML(text, changes); err != nil {
		return err
	}
	next := m.path(hostConfig + ".setup")
	if err := atomicfile.Write(next, text); err != nil {
		return err
	}
	defer func() { _ = os.Remove(next) }() // fails after the rename
	if _, err := config.Load(next, nil, nil); err != nil {
		return err
	}
	if err := m.do(ctx, "chown", "--no-dereference", hostUser+":", next); err != nil {
		return err
	}
	if err := p.requireRestart(hostUnit); err != nil {
		return err
	}
	return os.Rename(next, m.path(hostConfig))
}

func setYAML(text []byte, changes map[string]string) ([]byte, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	if len(document.Content) == 0 {
		return nil, fmt.Errorf("%s is empty", hostConfig)
	}
	top := document.Content[0]
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		value := findKey(top, key)
		if value == nil {
			value = addKey(top, key)
		}
		value.SetString(changes[key])
		value.Style, value.Content = yaml.DoubleQuotedStyle, nil
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	err := encoder.Encode(&document)
	return out.Bytes(), err
}

// addKey returns the empty value of a new setting. Those of plugins cannot be written with dots.
func addKey(mapping *yaml.Node, key string) *yaml.Node {
	names := []string{key}
	if strings.HasPrefix(key, "plugins.") {
		names = strings.Split(key, ".")
	}
	for _, name := range names {
		if mapping.Kind != yaml.MappingNode { // it has no value yet
			*mapping = yaml.Node{Kind: yaml.MappingNode}
		}
		value := findKey(mapping, name)
		if value == nil {
			value = &yaml.Node{}
			mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: name}, value)
		}
		mapping = value
	}
	return mapping
}

// findKey returns the value of a setting, which may be nested or written with dots.
func findKey(mapping *yaml.Node, key string) *yaml.Node {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		name, value := mapping.Content[i].Value, mapping.Content[i+1]
		if name == key {
			return value
		}
		if rest, ok := strings.CutPrefix(key, name+"."); ok {
			if found := findKey(value, rest); found != nil {
				return found
			}
		}
	}
	return nil
}
