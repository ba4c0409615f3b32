package setup

import (
	"slices"
	"strings"
	"testing"
)

func TestRestoredSitesGetTheirDirectories(t *testing.T) {
	old, moved := newMachine(t), newMachine(t)
	old.setup(site("example.com"), "")
	old.setup(otherSite("shop", "shop.example.com"), "")
	for _, name := range []string{"/var/lib/web/data", "/var/lib/shop/data", "/srv/shop/v1/start"} {
		old.put(name, "")
		moved.put(name, "")
	}
	old.setup(site(), "")
	if all := strings.Join(old.commands, "\n"); strings.Contains(all, "chown") {
		t.Errorf("a repeated run changed owners:\n%s", all)
	}

	moved.put(stateFile, old.text(stateFile))
	moved.failing["id -u"], moved.outputs["stat --format"] = "", "990 :0"
	moved.setup(site(), "")
	var got []string
	for _, command := range moved.commands {
		if args, ok := strings.CutPrefix(command, "chown --recursive --no-dereference "); ok {
			got = append(got, args)
		}
	}
	want := []string{"web: /var/lib/web/", "--from=990 shop /srv/shop/", "shop: /var/lib/shop/", "dona-host: /var/lib/dona/"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestVersionStartsWithoutACertificate(t *testing.T) {
	m := newMachine(t)
	m.put("/srv/web/v1/start", "")
	m.outputs["journalctl"] = `msg="cannot obtain a certificate" domain=other.test error=unauthorized`
	r := site("other.test")
	r.Start = "v1"
	m.setup(r, "no certificate")
	if !slices.Contains(m.commands, "systemctl start web@v1.service") {
		t.Errorf("v1 was not started: %q", m.commands)
	}
}
