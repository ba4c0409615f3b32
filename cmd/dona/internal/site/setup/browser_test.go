package setup

import (
	"slices"
	"testing"
)

func TestBrowser(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "")
	m.wantFile(webFlags, "--explore sitemap")

	r := site()
	r.Explore = "browser"
	m.rejects(r, "apt-get install chromium-headless-shell")
	m.put("/usr/bin/chromium", "")
	m.setup(r, "").wantWarnings(t)
	if !slices.Contains(m.commands, "systemctl enable "+browserUnit) {
		t.Errorf("setup ran %q", m.commands)
	}
	m.setup(site(), "")
	m.wantFile(webFlags, "--explore browser")
}

func TestBrowserThatDoesNotStart(t *testing.T) {
	m := newMachine(t)
	m.setup(site("example.com"), "")
	m.put("/usr/bin/chromium-browser", "")
	m.failing["try the browser"] = ""
	r := site()
	r.Explore = "browser"
	m.setup(r, "on Ubuntu, install Google Chrome")
	m.setup(site(), "")
	m.wantFile(webFlags, "--explore sitemap")
}
