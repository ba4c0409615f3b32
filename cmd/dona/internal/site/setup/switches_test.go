package setup

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func (p *Plan) wantNotes(t *testing.T, parts ...string) {
	t.Helper()
	if notes := p.Notes(); !slices.EqualFunc(notes, parts, strings.Contains) {
		t.Errorf("got the notes %q, want %q", notes, parts)
	}
}

func (m *fakeMachine) wantNoFlag(file, name string) {
	m.t.Helper()
	if text := m.text(file); strings.Contains(text, name) {
		m.t.Errorf("%s has %s:\n%s", file, name, text)
	}
}

func TestNewMachineGetsTheSwitches(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "").wantNotes(t, "The proxy compresses", "waits 1s", "for up to 24h", "add --inspect=false to", "add --explore links to")
	for _, r := range []Request{removal("web"), otherSite("shop", "shop.example.com")} {
		m.setup(r, "")
	}
	m.setup(site(), "").wantNotes(t)
	m.wantFile(proxyFlagsFile, "--compress")
	m.wantFile(webFlags, "--last-drain-timeout 1s")
	m.wantFile(webFlags, "--bake 24h")
	m.wantFile(webFlags, "--inspect")
}

func TestExistingMachineGetsOnlyAdvice(t *testing.T) {
	m := releasedMachine(t)
	m.setup(site(), "").wantNotes(t, "add --compress to", "add --last-drain-timeout 1s to", "add --rehearse --bake 24h to", "add --inspect to")
	m.setup(otherSite("blog", "blog.example.com"), "").wantNotes(t, "add --compress to", "waits 1s", "for up to 24h", "add --inspect=false to", "do not follow links")
	m.wantNoFlag(webFlags, "--last-drain-timeout")
	m.wantNoFlag(webFlags, "--bake")
	m.wantNoFlag(webFlags, "--inspect")
	if err := os.Remove(m.path(stateFile)); err != nil {
		t.Fatal(err)
	}
	m.setup(site("example.com"), "")
	m.wantNoFlag(proxyFlagsFile, "--compress")

	m = releasedMachine(t, "--sticky", "--sticky --compress=false", "--health /up", "--bake 0 --inspect=false --drain-timeout 1m --health /up")
	m.setup(site(), "").wantNotes(t)
}

func TestSetupDropsOnlyTheLinksThatItGenerated(t *testing.T) {
	withGeneratedLinks := func(ownFlags string) *fakeMachine {
		m := newMachine(t)
		m.setup(site("example.com"), "")
		for _, name := range []string{stateFile, webFlags} {
			m.put(name, strings.ReplaceAll(m.text(name), "sitemap", "links"))
		}
		m.put(webEnv, "RUN_ARGS="+ownFlags+"\n")
		return m
	}
	m := withGeneratedLinks("")
	m.setup(site(), "").wantNotes(t, "no longer follow links")
	m.wantFile(webFlags, "--explore sitemap --rehearse")

	m = withGeneratedLinks("--explore links")
	plan := m.setup(site(), "")
	plan.wantNotes(t)
	plan.wantWarnings(t)
	m.wantText(webEnv, "RUN_ARGS=--explore links\n")
}

func TestNoneClearsASetting(t *testing.T) {
	m := newMachine(t)
	r := site("example.com")
	r.Health, r.ACMEEmail = "/up", "ops@example.com"
	m.setup(r, "")
	r.Health, r.ACMEEmail = none, none
	if err := r.Validate(); err != nil {
		t.Fatal(err)
	}
	m.setup(r, "").wantWarnings(t, "running versions")
	m.setup(site(), "").wantWarnings(t)
	for file, name := range map[string]string{webEnv: "--health", webFlags: "--health", proxyEnv: "--acme-email", proxyFlagsFile: "--acme-email"} {
		m.wantNoFlag(file, name)
	}
	m.put(webEnv, "RUN_ARGS=--health /mine\n")
	plan := m.setup(r, "")
	plan.wantWarnings(t, "--health none does not apply")
	if !plan.Unmet {
		t.Error("the command would exit 0")
	}
}
