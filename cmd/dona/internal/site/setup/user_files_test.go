package setup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The files of version 0.4.0 after: dona setup web --domain example.com --domain www.example.com --health /up -- serve 'a b'
const (
	releasedApplicationEnv = header + `DONA_HOST=127.0.0.1:7600
RUN_ARGS="--health /up --health-host example.com"
COMMAND="serve 'a b'"
# Add the application's own variables below.
`
	releasedProxyEnv = header + `DONA_HOST=127.0.0.1:7600
DONA_BOOTSTRAP=127.0.0.1:7601
DONA_IDENTITY=/var/lib/dona-proxy/identity
PROXY_ARGS="--service web --sticky --no-via --max-requests 10000 --shutdown-timeout 5s --listen :443 --redirect-listen :80 --acme-dir /var/lib/dona-proxy/acme --domain example.com --domain www.example.com"
`
	webEnv = "/etc/dona/web.env"
)

// releasedMachine has those files, with edits as pairs of old and new text.
func releasedMachine(t *testing.T, edits ...string) *fakeMachine {
	m := newMachine(t)
	m.put(stateFile, fmt.Sprintf(`{"settings": {"service": "web", "command": ["serve", "a b"], "health": "/up", "health_host": "example.com",
		"domains": ["example.com", "www.example.com"]}, "files": {%q: %q, %q: %q}}`, webEnv, digest(releasedApplicationEnv), proxyEnv, digest(releasedProxyEnv)))
	m.put(webEnv, strings.NewReplacer(edits...).Replace(releasedApplicationEnv)+"SECRET=1\n")
	m.put(proxyEnv, strings.NewReplacer(edits...).Replace(releasedProxyEnv))
	return m
}

func TestInheritedFilesLoseOnlyChangedValues(t *testing.T) {
	m := releasedMachine(t, "--sticky", "--sticky --metrics-listen :9100", "--health /up", "--drain-timeout 1m --health /up")
	application, proxy := m.text(webEnv), m.text(proxyEnv)
	m.put(webEnv+".new", releasedApplicationEnv)
	for _, r := range []Request{site(), otherSite("blog", "blog.example.com"), removal("web"), site()} {
		m.setup(r, "").wantWarnings(t)
		m.wantText(webEnv, application)
		m.wantText(proxyEnv, proxy)
	}
	m.wantRestarts()
	if m.exists(webEnv+".new") || strings.Contains(m.text(webFlags), "--rehearse") {
		t.Error("the upgrade must delete the copy to merge, and must not turn on rehearsals")
	}

	r := site("example.com", "new.example.com")
	r.Health, r.Command = "/healthz", []string{"other"}
	m.setup(r, "").wantWarnings(t, "running versions")
	m.wantText(webEnv, strings.NewReplacer("--health /up ", "", "COMMAND=\"serve 'a b'\"\n", "").Replace(application))
	m.wantText(proxyEnv, strings.Replace(proxy, " --domain www.example.com", "", 1))
	m.wantFile(webFlags, "--health /healthz")
	m.wantRestarts(proxyUnit)

	r = site()
	r.Listen = "127.0.0.1:8080"
	m.setup(r, "")
	m.wantFile(proxyEnv, `--metrics-listen :9100 --no-via --max-requests 10000 --shutdown-timeout 5s"`)
}

// Scripts edit these lines after the first run.
func TestFirstRunWritesTheReleasedLines(t *testing.T) {
	m := newMachine(t)
	r := site("example.com", "www.example.com")
	r.Health, r.Command = "/up", []string{"serve", "a b"}
	m.setup(r, "").wantWarnings(t)
	for name, released := range map[string]string{webEnv: releasedApplicationEnv, proxyEnv: releasedProxyEnv} {
		for line := range strings.Lines(strings.TrimPrefix(released, header)) {
			m.wantFile(name, line)
		}
	}
	r.Health, r.Command = "/healthz", []string{"other"}
	m.setup(r, "").wantWarnings(t, "running versions")
	if text := m.text(webEnv); strings.Contains(text, "/up") || strings.Contains(text, "COMMAND") {
		t.Errorf("the old values still override the new ones:\n%s", text)
	}
}

func TestEditedValuesKeepTheirEffect(t *testing.T) {
	m := releasedMachine(t, "--health /up", "--health /mine", "serve 'a b'", "mine")
	before := m.text(webEnv)
	r := site()
	r.Health, r.Command = "/healthz", []string{"other"}
	m.setup(r, "").wantWarnings(t, "running versions", "COMMAND in", "--health /healthz does not apply")
	m.wantText(webEnv, before)
}

func TestRemovedFlagsStayRemoved(t *testing.T) {
	m := releasedMachine(t, "--health /up --health-host example.com", "",
		"--acme-dir /var/lib/dona-proxy/acme --domain example.com --domain www.example.com", "--tls-cert c.pem --tls-key k.pem")
	for range 2 {
		m.setup(site(), "").wantWarnings(t)
	}
	for name, want := range map[string]string{webEnv: "\nDONA_RUN_FLAGS=\"\"\n", proxyEnv: "\nDONA_PROXY_FLAGS=\"--sites " + sitesFile + "\"\n"} {
		if text := m.text(name); strings.Count(text, want) != 1 || !strings.HasSuffix(text, want) {
			t.Errorf("%s is:\n%s", name, text)
		}
	}
	r := site()
	r.Health = "/up"
	m.setup(r, "").wantWarnings(t, "--health /up does not apply, because /etc/dona/web.env sets DONA_RUN_FLAGS")
}

func TestEnvFileSyntax(t *testing.T) {
	for _, text := range []envFile{
		`ARGS="--a 'b c' \$d"`,
		"ARGS=old\n  ARGS = \"--a 'b c' $d\" \r\n#ARGS=comment\nMORE_ARGS=other\n",
		"ARGS='--a \"b c\" $d'\n",
		"ARGS=--a \\\n 'b c' $d\n",
		"ARGS=\"--a\n'b c' \\\n$d\"\nNEXT=1\n",
	} {
		if words, _ := text.words("ARGS"); !slices.Equal(words, []string{"--a", "b c", "$d"}) {
			t.Errorf("%q has the words %q", text, words)
		}
		if words, _ := text.replaceFlag("ARGS", flag{"--a", "b c"}).words("ARGS"); !slices.Equal(words, []string{"$d"}) {
			t.Errorf("%q has the words %q without the flag", text, words)
		}
		if _, found := text.without("ARGS").words("ARGS"); found {
			t.Errorf("%q still has the variable", text)
		}
	}
}
