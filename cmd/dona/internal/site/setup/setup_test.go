package setup

import (
	"cmp"
	"context"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/config"
)

// fakeMachine has real files and a TLS server for example.com, and records commands.
// make test-setup runs the real ones.
type fakeMachine struct {
	Machine
	t        *testing.T
	commands []string
	failing  map[string]string // part of a command line, and its output
	outputs  map[string]string // likewise, for commands that succeed
	busy     string            // address
}

func newMachine(t *testing.T) *fakeMachine {
	proxy := httptest.NewUnstartedServer(nil)
	proxy.Config.ErrorLog = log.New(io.Discard, "", 0)
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	m := &fakeMachine{t: t, failing: map[string]string{"is-active": ""}, outputs: map[string]string{}}
	m.Machine = Machine{root: t.TempDir(), https: proxy.Listener.Addr().String(), run: m.record}
	m.tryBrowser = func(ctx context.Context) error { return m.do(ctx, "try the browser") }
	m.listen = func(address string) (io.Closer, error) {
		if address == m.busy {
			return nil, errors.New("address already in use")
		}
		return io.NopCloser(nil), nil
	}
	m.lookup = func(_ context.Context, name string) ([]string, error) {
		if strings.HasSuffix(name, ".invalid") {
			return nil, errors.New("no such host")
		}
		return []string{"203.0.113.7"}, nil
	}
	template, err := os.ReadFile("../../../../../examples/deploy/systemd/dona-run@.service")
	if err != nil {
		t.Fatal(err)
	}
	m.put(runTemplate, string(template))
	m.put(hostConfig, "# mine\ngrpc:\n  listen: 127.0.0.1:7600\nidentity: {renew_grace: 1h, sans: [old.example.com]}\n")
	m.put(operatorDir+"/bundle.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw})))
	return m
}

func (m *fakeMachine) record(_ context.Context, _ []string, command ...string) (string, error) {
	line := strings.Join(command, " ")
	m.commands = append(m.commands, line)
	for part, out := range m.failing {
		if strings.Contains(line, part) {
			return out, errors.New("exit status 1")
		}
	}
	for part, out := range m.outputs {
		if strings.Contains(line, part) {
			return out, nil
		}
	}
	if strings.Contains(line, "svid issue") {
		delete(m.failing, "svid renew")
	}
	if strings.Contains(line, "token create") {
		return "token    dona_1_secret\nid       1", nil
	}
	return "", nil
}

func (m *fakeMachine) put(name, text string) {
	if err := m.write(name, text, 0o600); err != nil {
		m.t.Fatal(err)
	}
}

// setup requires an error that contains want, or success if want is empty.
func (m *fakeMachine) setup(r Request, want string) *Plan {
	m.t.Helper()
	m.commands = nil
	p, err := NewPlan(m.t.Context(), &m.Machine, r)
	for i := 0; err == nil && i < len(p.Steps); i++ {
		err = p.Steps[i].Do(m.t.Context())
	}
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		m.t.Fatalf("got error %v, want %q", err, want)
	}
	return p
}

func (m *fakeMachine) wantFile(name, part string) {
	m.t.Helper()
	if text, err := m.read(name); !strings.Contains(text, part) {
		m.t.Errorf("%s lacks %q: %v\n%s", name, part, err, text)
	}
}

func (m *fakeMachine) wantRestarts(want ...string) {
	m.t.Helper()
	var got []string
	for _, command := range m.commands {
		if unit, ok := strings.CutPrefix(command, "systemctl restart "); ok {
			got = append(got, unit)
		}
	}
	if !slices.Equal(got, want) {
		m.t.Errorf("restarted %q, want %q", got, want)
	}
}

func site(domains ...string) Request {
	return Request{Settings: Settings{Service: "web", Domains: domains}}
}

func TestRepeatKeepsSettingsAndEdits(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "")
	m.put("/etc/dona/web.env", "SECRET=1\n")
	if p := m.setup(site(), ""); len(p.Warnings) > 0 {
		t.Errorf("warnings without a change: %q", p.Warnings)
	}
	m.wantRestarts()
	m.wantFile(proxyEnv, "--domain example.com")
	m.wantFile(sitesFile, "\nexample.com\n")

	r := site("example.com", "www.example.com")
	r.Health = "/up"
	m.put(proxyEnv, "PROXY_ARGS=--service web --metrics-listen :9100\n")
	if p := m.setup(r, ""); len(p.Warnings) != 1 || !strings.Contains(p.Warnings[0], "running versions") {
		t.Errorf("warnings: %q", p.Warnings)
	}
	m.wantRestarts()
	m.wantText("/etc/dona/web.env", "SECRET=1\n")
	m.wantText(proxyEnv, "PROXY_ARGS=--service web --metrics-listen :9100\n")
	m.wantFile(webFlags, "--health /up --health-host example.com")
	m.wantFile(sitesFile, "\nwww.example.com\n")

	m.put("/etc/dona/web.env", "RUN_ARGS=--health=/mine\nCOMMAND=mine\n")
	r.Command = []string{"serve"}
	m.setup(r, "").wantWarnings(t, "running versions", "COMMAND in /etc/dona/web.env overrides", "--health /up does not apply, because RUN_ARGS")
	m.setup(site(), "").wantWarnings(t)
}

func TestInterruptedRunStillRestarts(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "")
	r := site()
	r.ACMEEmail, m.failing["enable "+proxyUnit] = "ops@example.com", ""
	m.setup(r, "exit status")
	delete(m.failing, "enable "+proxyUnit)
	m.setup(r, "")
	m.wantRestarts(proxyUnit)
}

func TestPreflightChangesNothing(t *testing.T) {
	m := newMachine(t)
	m.setup(site(), "specify --domain")
	m.setup(site("typo.invalid"), "typo.invalid does not resolve")
	m.busy = "127.0.0.1:7601"
	m.setup(site("example.com"), "port 7601 is unavailable")
	m.busy, m.failing["ss -H"] = ":80", `LISTEN 0 511 *:80 *:* users:(("nginx",pid=7,fd=6))`
	m.setup(site("example.com"), "port 80 is in use by nginx")
	m.put("/var/lib/web/database", "")
	m.setup(site("example.com"), "/var/lib/web has other data")
	if m.exists("/etc") {
		t.Error("files were written")
	}
}

func TestDomainOfAnotherMachine(t *testing.T) {
	m := newMachine(t)
	m.failing["journalctl"] = `msg="cannot obtain a certificate" domain=other.test error=unauthorized`
	m.setup(site("other.test"), "(unauthorized): other.test resolves to 203.0.113.7")
	m.setup(site("other.test"), "no certificate")
	m.wantRestarts()
	m.setup(site("example.com"), "")
}

func TestAdvertiseAndJoin(t *testing.T) {
	first := newMachine(t)
	r := site("example.com")
	r.Command, r.Health = []string{"serve", "a $b"}, "/up"
	first.setup(r, "")
	first.wantFile(hostConfig, "127.0.0.1:7600")
	r.Advertise = "10.0.0.1"
	first.setup(r, "")
	first.wantRestarts(hostUnit)
	first.wantFile(hostConfig, "# mine")
	c, err := config.Load(first.path(hostConfig), nil, nil)
	if err != nil || c.GRPCListen != "0.0.0.0:7600" || c.BootstrapListen != "0.0.0.0:7601" || !slices.Equal(c.SANs[2:], []string{"old.example.com", "10.0.0.1"}) {
		t.Fatalf("got %+v, %v", c, err)
	}
	text, err := first.setup(r, "").Invite(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	first.wantRestarts()
	if _, err := ParseInvitation(text[:len(text)-4]); err == nil {
		t.Error("accepted a truncated invitation")
	}
	join := site()
	if join.Join, err = ParseInvitation(text[:80] + "\r\n" + text[80:]); err != nil {
		t.Fatal(err)
	}
	first.setup(join, "runs its own host")

	second := newMachine(t)
	second.failing["svid renew"], second.failing["svid issue"] = "", `{"error": {"code": "PERMISSION_DENIED"}}`
	second.setup(join, "the invitation was already used")
	delete(second.failing, "svid issue")
	second.setup(join, "")
	if all := strings.Join(second.commands, "\n"); strings.Contains(all, "secret") {
		t.Errorf("the token is in a command line:\n%s", all)
	}
	second.wantFile("/etc/dona/web.env", "DONA_HOST=10.0.0.1:7600")
	second.wantFile("/etc/dona/web.env", "--health-host example.com")
	second.wantFile("/etc/dona/web.env", `COMMAND="serve 'a \$b'"`)
	second.wantFile(webFlags, "--health-host example.com")
	second.wantFile("/etc/dona/web.env", "FORWARDED_ALLOW_IPS=10.0.0.1")
	second.wantFile(webFlags, `"COMMAND=serve 'a $b'"`)
	second.setup(site("example.com"), "run this command there")
}

func TestInvalidSettings(t *testing.T) {
	for want, cases := range map[string][]Settings{
		"SERVICE":           {{Service: "dona-host"}, {Service: "1"}, {Service: "clients"}},
		"--listen":          {{Listen: "8080"}, {Listen: "127.0.0.1:80", Domains: []string{"example.com"}}},
		"--advertise":       {{Advertise: "127.0.0.1"}, {Advertise: "10.0.0.1:7600"}, {Advertise: "web-1"}},
		"--health":          {{Health: "up"}},
		"--acme-url":        {{ACMEURL: "ca.example.com"}},
		"--trusted-proxy":   {{TrustedProxies: []string{"cdn.example.com"}}},
		"--acme-email":      {{ACMEEmail: "ops"}},
		"control character": {{Command: []string{"a\nB=1"}}},
	} {
		for _, s := range cases {
			s.Service = cmp.Or(s.Service, "web")
			if err := (Request{Settings: s}).Validate(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%+v: got %v, want %q", s, err, want)
			}
		}
	}
}
