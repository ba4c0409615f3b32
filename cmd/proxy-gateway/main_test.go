package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/internal/testing/doctable"
	"github.com/dodona-project/dodona/internal/testing/doctable/metrictable"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestReferenceTables(t *testing.T) {
	var help, none bytes.Buffer
	run([]string{"-help"}, nil, &help, &none)
	doctable.Check(t, doctable.Configuration, "## proxy-gateway", doctable.OfHelp(help.String()))
	doctable.Check(t, doctable.Metrics, "## proxy-gateway", metrictable.Of(t, metrics{}))
}

// Settings that do not hold end with the code of their kind, a text that says what to do,
// and nothing started.
func TestSettings(t *testing.T) {
	dir := t.TempDir()
	ca := svidtest.NewCA(t, "prod.example")
	good := filepath.Join(dir, "id")
	ca.Source("/prod/worker/w7").Write(t, good)
	open := filepath.Join(dir, "open")
	ca.Source("/prod/worker/w8").Write(t, open)
	if err := os.Chmod(filepath.Join(open, "key.pem"), 0o644); err != nil {
		t.Fatal(err)
	}
	tlsOf := func(folder string) string {
		return fmt.Sprintf("controlPlane: {gatewayTLS: {cert: %[1]s/cert.pem, key: %[1]s/key.pem, ca: %[1]s/bundle.pem}}\n", folder)
	}
	plain := "controlPlane: {tls: {mode: disabled}}\n"
	id := []string{"-control-plane", "127.0.0.1:1", "-cluster-id", "prod", "-worker-id", "w", "-instance-id", "i"}
	for _, c := range []struct {
		name, file string
		args, env  []string
		code       int
		want       string
	}{
		{"no address", plain, id[2:], nil, startup.ExitUsage, "-control-plane is required; pass the flag or set PROXY_POOL_CONTROL_PLANE_ADDRESS"},
		{"an unknown ban scope", plain, append(id[:8:8], "-ban-scope", "host"), nil, startup.ExitUsage, `-ban-scope must be site or routing, got "host"`},
		{"a certificate without a key", plain, append(id[:8:8], "-tls-cert", "c.pem"), nil, startup.ExitUsage, "must be used together"},
		{"empty TLS settings", plain + "gateway: {tls: }", id, nil, startup.ExitConfig, "gateway.tls"},
		{"empty TLS file names", plain + `gateway: {tls: {cert: "", key: ""}}`, id, nil, startup.ExitConfig, "gateway.tls"},
		{"nothing at all", "", nil, nil, startup.ExitUsage, "-control-plane is required"},
		{"no worker, and no TLS", "", id[:4], nil, startup.ExitConfig, "controlPlane.gatewayTLS"},
		{"an id that is none", plain, []string{"-control-plane", "127.0.0.1:1", "-cluster-id", "prod", "-worker-id", "w:1", "-instance-id", "i"}, nil, startup.ExitUsage, `-worker-id must be 1 to 128 characters from A-Z, a-z, 0-9 and ._-, beginning with a letter or digit, got "w:1"`},
		{"a zone that is none", plain, append(id[:8:8], "-zone", "a b"), nil, startup.ExitUsage, `-zone must be 1 to 128 characters from A-Z, a-z, 0-9 and ._-, beginning with a letter or digit, got "a b"`},
		{"one address for two", plain, append(id[:8:8], "-listen", "127.0.0.1:1", "-admin-listen", "127.0.0.1:1"), nil, startup.ExitUsage, "-admin-listen and -listen must differ, both are 127.0.0.1:1"},
		{"unknown flag", plain, []string{"-nonsense"}, nil, startup.ExitUsage, "nonsense"},
		{"an argument", plain, []string{"start"}, nil, startup.ExitUsage, `unexpected argument "start"`},
		{"identity without TLS", plain, append(id[:4:4], "-auto-identity"), nil, startup.ExitUsage, "mode is disabled"},
		{"identity by variable", plain, id, []string{"PROXY_POOL_AUTO_IDENTITY=true"}, startup.ExitUsage, "mode is disabled"},
		{"odd variable", plain, id, []string{"PROXY_POOL_AUTO_IDENTITY=maybe"}, startup.ExitUsage, "must be true or false"},
		{"identity of another worker", tlsOf(good), append(id[:6:6], "-auto-identity"), nil, startup.ExitUsage, "found worker w7"},
		{"plaintext over the network", plain, append([]string{"-control-plane", "192.0.2.1:7600"}, id[2:]...), nil, startup.ExitConfig, "not on loopback"},
		{"no TLS", "", id, nil, startup.ExitConfig, "controlPlane.gatewayTLS"},
		{"TLS files that are not there", tlsOf(filepath.Join(dir, "none")), id, nil, startup.ExitConfig, "none/cert.pem"},
		{"a key that others can read", tlsOf(open), id, nil, startup.ExitConfig, "chmod 600 "},
		{"open to all", plain, append(id[:8:8], "-listen", "0.0.0.0:0"), nil, startup.ExitConfig, "gateway.anybody"},
		{"SOCKS5 open to all", plain, append(id[:8:8], "-socks-listen", "0.0.0.0:0"), nil, startup.ExitConfig, "-socks-listen 0.0.0.0:0 is not a loopback address"},
		{"SOCKS5 on the HTTP address", plain + "gateway: {socksListen: '127.0.0.1:3128'}", id, nil, startup.ExitUsage, "-socks-listen must differ"},
		{"invalid switch", plain, id, []string{"PROXY_POOL_SESSIONS=maybe"}, startup.ExitUsage, "-sessions must be true or false"},
		{"inverted backoff", plain + "gateway: {ejection: {duration: 1m, maxDuration: 1s}}", id, nil, startup.ExitConfig, "maxDuration must be at least duration"},
		{"no address to listen on", plain, append(id[:8:8], "-listen", "here"), nil, startup.ExitConfig, "must be host:port"},
		{"many errors", plain + "gateway:\n  lissten: x\n  limits: {idle: soon, idle: 5s, waiting: 0}\n  clients: [{name: a}, {name: 'b:c', passwordFile: p}]\n  upstreams: {allow: [private]}\nnothing: 1\n", id, nil, startup.ExitConfig, ""},
		{"no YAML", "a: [", id, nil, startup.ExitConfig, "yaml"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out, errs bytes.Buffer
			args := c.args
			if c.file != "" {
				file := filepath.Join(t.TempDir(), "g.yaml")
				if err := os.WriteFile(file, []byte(c.file), 0o600); err != nil {
					t.Fatal(err)
				}
				args = append([]string{"-config", file}, args...)
			}
			if code := run(args, c.env, &out, &errs); code != c.code || !strings.Contains(errs.String(), c.want) || out.Len() > 0 {
				t.Errorf("ends with %d and %q, want %d and %q", code, errs.String(), c.code, c.want)
			}
			if c.name == "many errors" {
				for _, want := range []string{
					"g.yaml:3:3: gateway.lissten: is not a setting (allowed: accessLog, anybody, banScope, clients, ejection, limits, listen, retries, sessions, socksListen, tls, upstreams)", "g.yaml:4:18: gateway.limits.idle: is \"soon\"",
					":4:24: gateway.limits.idle: is specified twice", "gateway.limits.waiting: is \"0\" (allowed: 1 to ", "gateway.clients[0].passwordFile: is required",
					"gateway.clients[1].name: must be 1 to 128 bytes without a colon, got \"b:c\"", "gateway.upstreams.allow[0]: is \"private\" (allowed: loopback", ":7:1: nothing: is not a setting",
				} {
					if !strings.Contains(errs.String(), want) {
						t.Errorf("no %q in\n%s", want, errs.String())
					}
				}
			}
		})
	}
	var out, errs bytes.Buffer
	if code := run([]string{"-help"}, nil, &out, &errs); code != startup.ExitOK || errs.Len() > 0 {
		t.Errorf("-help ends with %d, %q", code, errs.String())
	}
	for _, want := range []string{"PROXY_POOL_CONTROL_PLANE_ADDRESS", "PROXY_POOL_CLUSTER_ID", "PROXY_POOL_WORKER_ID", "PROXY_POOL_INSTANCE_ID", "PROXY_POOL_ZONE", "PROXY_POOL_AUTO_IDENTITY"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("-help does not name %s", want)
		}
	}
}
