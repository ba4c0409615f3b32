package setup

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

const (
	webFlags       = webUnit + flagsDropIn
	proxyFlagsFile = localUnits + proxyUnit + flagsDropIn
)

// The certificate of the fake proxy covers *.example.com.
func otherSite(service string, domains ...string) Request {
	return Request{Settings: Settings{Service: service, Domains: domains}}
}

func removal(service string) Request {
	return Request{Settings: Settings{Service: service}, Remove: true}
}

func (m *fakeMachine) wantText(name, want string) {
	m.t.Helper()
	if got := m.text(name); got != want {
		m.t.Errorf("%s is:\n%s\nwant:\n%s", name, got, want)
	}
}

func (m *fakeMachine) wantSites(want string) {
	m.t.Helper()
	if _, got, _ := strings.Cut(m.text(sitesFile), "\n"); got != want {
		m.t.Errorf("the sites are %q, want %q", got, want)
	}
}

func (p *Plan) wantWarnings(t *testing.T, parts ...string) {
	t.Helper()
	if !slices.EqualFunc(p.Warnings, parts, strings.Contains) {
		t.Errorf("got the warnings %q, want %q", p.Warnings, parts)
	}
}

// rejects requires an error, and no change of any file.
func (m *fakeMachine) rejects(r Request, want string) {
	m.t.Helper()
	snapshot := func() map[string]string {
		files := map[string]string{}
		err := fs.WalkDir(os.DirFS(m.root), ".", func(name string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() {
				files[name] = m.text(name)
			}
			return err
		})
		if err != nil {
			m.t.Fatal(err)
		}
		return files
	}
	before := snapshot()
	m.setup(r, want)
	if !maps.Equal(before, snapshot()) {
		m.t.Errorf("%q: files have changed", want)
	}
}

func TestAddAndRemoveSites(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "")
	blog := otherSite("blog", "blog.example.com")
	blog.Health, blog.Command = "/ok", []string{"./blog", "100%"}
	m.setup(blog, "").wantWarnings(t)
	m.wantRestarts()
	m.wantSites("blog.example.com blog\nexample.com\n")
	m.wantFile(applicationUnit("blog")+flagsDropIn, `--health /ok --health-host blog.example.com --rehearse --rehearse-url https://blog.example.com"`)
	m.wantFile(applicationUnit("blog")+flagsDropIn, `"COMMAND=./blog 100%%"`)
	m.wantFile(webFlags, `"COMMAND=./start"`)

	m.put(localUnits+"multi-user.target.wants/blog@v1.service", "")
	m.put(localUnits+"multi-user.target.wants/blog-2@v1.service", "")
	for range 2 {
		m.setup(removal("blog"), "").wantWarnings(t)
		m.wantRestarts()
	}
	commands := strings.Join(m.commands, "\n")
	if !strings.Contains(commands, "disable --no-reload blog@v1.service") || strings.Contains(commands, "blog-2") {
		t.Errorf("the removal ran:\n%s", commands)
	}
	if m.exists(applicationUnit("blog")) || m.exists(applicationUnit("blog")+".d") || !m.exists("/etc/dona/blog.env") {
		t.Error("the removal must delete the units, and keep the user's file")
	}
	m.wantSites("blog.example.com -\nexample.com\n")

	m.setup(otherSite("news", "blog.example.com"), "")
	m.rejects(otherSite("blog"), "belongs to the site news")
	m.setup(removal("web"), "")
	m.setup(otherSite("blog", "old.example.com"), "")
	m.wantRestarts()
	m.wantFile(applicationUnit("blog")+flagsDropIn, "./blog")
	m.wantSites("blog.example.com news\nexample.com -\nold.example.com blog\n")
}

func TestNewFirstSiteAfterTheLastIsRemoved(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "")
	m.setup(removal("web"), "")
	shop := otherSite("shop")
	shop.Listen = "127.0.0.1:8080"
	m.setup(shop, "")
	m.wantFile(proxyEnv, `PROXY_ARGS="--service shop --sticky`)
	m.wantRestarts(socketUnit, proxyUnit)

	m.setup(otherSite("blog", "blog.invalid"), "") // behind another server, it needs no DNS record or certificate
	m.wantSites("blog.invalid blog\n")
	m.wantRestarts()
}

func TestRemovingEverySiteKeepsTheSettings(t *testing.T) {
	m := newMachine(t)
	web, blog := site("example.com"), otherSite("blog", "blog.example.com")
	web.Command, blog.Command, web.TrustedProxies = []string{"./web"}, []string{"./blog"}, []string{"192.0.2.1"}
	for _, r := range []Request{
		web, blog, removal("web"), removal("blog"), otherSite("blog"), removal("blog"),
		otherSite("shop", "shop.example.com"), site(), otherSite("blog"),
	} {
		m.setup(r, "")
	}
	m.wantFile(webFlags, "COMMAND=./web")
	m.wantFile(applicationUnit("blog")+flagsDropIn, "COMMAND=./blog")
	m.wantFile(proxyFlagsFile, "--trusted-proxy 192.0.2.1")
	m.wantSites("blog.example.com blog\nexample.com web\nshop.example.com\n")
}

func TestOldDomainStaysUntilTheNewOneWorks(t *testing.T) {
	m := newMachine(t)
	r := site("example.com")
	r.Health = "/up"
	m.setup(r, "")
	m.outputs["journalctl"] = `msg="cannot obtain a certificate" domain=other.test error=unauthorized`
	m.setup(site("other.test"), "no certificate")
	m.setup(otherSite("blog", "blog.example.com"), "")
	m.wantSites("blog.example.com blog\nexample.com\nother.test\n")

	m.setup(site("www.example.com"), "").wantWarnings(t, "health checks for the host name www.example.com")
	m.setup(site(), "")
	m.wantSites("blog.example.com blog\nwww.example.com\n")

	r = site("other.test")
	r.ACMEURL = "https://ca.test/directory"
	m.setup(r, "pass --acme-url https://acme-v02.api.letsencrypt.org/directory")
}

func TestRejectedAdditionsChangeNothing(t *testing.T) {
	m := newMachine(t)
	m.outputs["getent passwd web"] = "web:x:1000:1000::/home/web:/bin/sh" // only the first site may have its user already
	m.setup(site("example.com", "www.example.com"), "")
	m.outputs["getent passwd mail"] = "mail:x:8:8:mail:/var/mail:/usr/sbin/nologin"
	m.rejects(otherSite("mail", "mail.example.com"), "the user mail already exists")
	m.rejects(otherSite("blog", "blog.example.com", "www.example.com"), "www.example.com belongs to the site web")
	m.rejects(otherSite("wbe"), "specify --domain")
	m.rejects(removal("wbe"), "has not set up wbe")
	blog := otherSite("blog")
	blog.Listen = "127.0.0.1:8081"
	m.rejects(blog, "no --listen")
	blog = otherSite("blog", "blog.example.com")
	blog.ACMEURL = "https://staging.test/directory"
	m.rejects(blog, "apply to all sites")

	m.outputs["getent passwd blog"] = "blog:x:990:990:" + userComment + ":/var/lib/blog:/usr/sbin/nologin" // from an interrupted run
	m.setup(otherSite("blog", "blog.example.com"), "")
}

func TestProxyFlags(t *testing.T) {
	m := newMachine(t)
	r := site("example.com")
	r.AccessLog, r.SetsAccessLog, r.TrustedProxies = true, true, []string{"192.0.2.0/24", "2001:db8::1"}
	m.setup(r, "")
	m.setup(otherSite("blog", "blog.example.com"), "")
	m.wantFile(proxyFlagsFile, `--trusted-proxy 192.0.2.0/24,2001:db8::1 --access-log -"`)
	r = otherSite("blog")
	r.SetsAccessLog, r.TrustedProxies = true, []string{none}
	m.setup(r, "")
	m.wantFile(proxyFlagsFile, `/acme"`)
	m.wantRestarts(proxyUnit)
}

func TestJoinForASecondSite(t *testing.T) {
	first, second := newMachine(t), newMachine(t)
	for _, r := range []Request{site("example.com"), otherSite("blog", "blog.example.com")} {
		r.Command = []string{"./" + r.Service}
		if r.Service == "web" {
			r.Advertise = "10.0.0.1"
		} else {
			second.rejects(otherSite("blog"), "set up blog there")
		}
		text, err := first.setup(r, "").Invite(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		join := otherSite(r.Service)
		if join.Join, err = ParseInvitation(text); err != nil {
			t.Fatal(err)
		}
		second.setup(join, "")
		second.wantFile(applicationUnit(r.Service)+flagsDropIn, "COMMAND=./"+r.Service)
		second.wantFile(applicationUnit(r.Service)+flagsDropIn, "DONA_HOST=10.0.0.1:7600")
	}
	second.setup(removal("web"), "")
	if second.exists(sitesFile) || second.exists(webUnit) {
		t.Error("a joined machine must lose the unit, and get no proxy")
	}
}

func TestIgnoredIngressRules(t *testing.T) {
	m := newMachine(t)
	m.outputs["ingress list"] = `{"ingresses": [{"service": "blog", "host": "blog.example.com"}, {"service": "api", "host": "api.internal"},
		{"service": "web", "host": "example.com"}]}`
	m.setup(site("example.com"), "").wantWarnings(t)
	m.setup(site("example.com", "blog.example.com"), "").wantWarnings(t, "ignores the ingress rule for blog, and sends blog.example.com to web")
	m.put(proxyEnv, "PROXY_ARGS=--sticky\n")
	m.setup(site(), "").wantWarnings(t)
}

func TestFailedValidationIsNotAFailedOrder(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "")
	m.outputs["journalctl"] = `level=WARN msg="the ACME CA could not validate a domain" domain=other.test error="tls-alpn-01 failed"`
	record, polls := m.run, 0
	m.run = func(ctx context.Context, env []string, command ...string) (string, error) {
		if command[0] == "journalctl" {
			polls++
		}
		if polls == 2 {
			m.outputs["journalctl"] = `level=ERROR msg="cannot obtain a certificate" domain=other.test error="http-01 failed"`
		}
		return record(ctx, env, command...)
	}
	m.setup(site("other.test"), "http-01 failed")
}
