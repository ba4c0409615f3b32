//go:build linux && systemd

package acceptance

import (
	"flag"
	"path/filepath"
	"strings"
	"testing"
)

var releases = flag.String("releases", "", "directory in which make compat has built the releases, for TestUpgradedServer")

// TestUpgradedServer sets up a machine with the programs and units of a release, installs the
// package and repeats the setup.
func TestUpgradedServer(t *testing.T) {
	if *releases == "" {
		t.Skip("requires -releases")
	}
	for version, commit := range map[string]string{
		"0.4.0": "9ab8ac8a73581b1d6e481f3c5205b37ef8f54cbc",
		"0.5.0": "029097719a1ee8cdbed1b464dd07f4931d4487ce",
		"0.6.0": "252f0afb864f25a473c557b0fbc97efe5221ea61",
		"0.7.0": "13c0154dc3f0e4e71822a59646fe7dfcd9297e0c",
		"0.8.0": "51c0b2805271691221611656287fc79a68950138",
	} {
		t.Run(version, func(t *testing.T) { testUpgrade(t, version, commit) })
		t.Run(version+" ship", func(t *testing.T) { testShipAfterUpgrade(t, version, commit) })
		if version >= "0.7.0" {
			t.Run(version+" versions", func(t *testing.T) { testShippedVersions(t, commit) })
		}
	}
}

const oldSetup = "dona setup web --listen 127.0.0.1:8080 --health / --start v1 -- python3 -m http.server -b 127.0.0.1 {port}"

func newReleasedMachine(t *testing.T, commit string) *machine {
	m := newOfflineMachine(t)
	bin := filepath.Join(*releases, commit, "bin")
	local.run(t, "cp", bin+"/dona", bin+"/dona-host", m.dir+"/share/")
	m.sh(t, "dpkg --install dodona_*.deb; mv dona dona-host /usr/bin/")
	for _, unit := range []string{"dona-host.service", "dona-proxy.service", "dona-run@.service"} {
		m.write(t, "/usr/lib/systemd/system/"+unit, local.run(t, "git", "show", commit+":examples/deploy/systemd/"+unit))
	}
	m.write(t, "/srv/web/v1/app.js", strings.Repeat("start();\n", 1000))
	m.sh(t, oldSetup)
	return m
}

// testShipAfterUpgrade neither repeats the setup nor restarts the release's host.
func testShipAfterUpgrade(t *testing.T, version, commit string) {
	m := newReleasedMachine(t, commit)
	awaitPage := func(want string) { m.await(t, want, "curl", "-fsS", "http://127.0.0.1:8080/app.js") }
	m.sh(t, "dpkg --install dodona_*.deb; mkdir build; echo shipped >build/app.js; dona ship web build --skip-checks test")
	awaitPage("shipped")

	const changeSetting = "echo KEY=1 | dona ship web --env-file - --skip-checks test --no-fallback"
	if version == "0.4.0" {
		m.fails(t, changeSetting, "update it with: dona setup web")
		m.sh(t, "dona setup web")
	}
	m.sh(t, changeSetting)
	m.awaitVersions(t, strings.TrimSpace(m.sh(t, "dona status web --stable")))
	m.sh(t, "dona ship web --back=v1")
	awaitPage("start()")
}

// testShippedVersions has the release's own dona ship install two versions.
func testShippedVersions(t *testing.T, commit string) {
	m := newReleasedMachine(t, commit)
	awaitPage := func(want string) { m.await(t, want, "curl", "-fsS", "http://127.0.0.1:8080/app.js") }
	names := map[string]string{}
	for _, version := range []string{"older", "newer"} {
		m.sh(t, "mkdir "+version+"; echo "+version+" >"+version+"/app.js")
		m.sh(t, "echo KEY="+version+" | dona ship web "+version+" --env-file - --no-fallback"+urgently)
		names[version] = m.stable(t)
	}
	m.sh(t, "dpkg --install dodona_*.deb")
	m.exits(t, 0, "dona rollout list web", names["older"], names["newer"])
	omits(t, m.exits(t, 0, "dona ship web newer", "nothing changed: "+names["newer"]), "warning")
	m.sh(t, "dona setup web; systemctl restart dona-host web@"+names["newer"])
	awaitPage("newer")
	m.prints(t, "older\n", "dona exec web --variant "+names["older"]+" -- printenv KEY")

	// The new flags do not keep those versions from running.
	m.sh(t, "dona setup web --persist uploads --worker 'queue=sleep infinity'")
	m.exits(t, 0, "dona ship web --back="+names["older"], "changes KEY", "was installed without --persist uploads")
	awaitPage("older")
	m.exits(t, 0, "dona status web", "worker queue runs "+names["older"])
}

func testUpgrade(t *testing.T, version, commit string) {
	const (
		request  = "curl -fsS -D- -H 'Accept-Encoding: gzip' -o /dev/null -w '%{size_download} bytes' http://127.0.0.1:8080/app.js"
		settings = "cat /etc/dona/{web,dona-proxy}.env /var/lib/dona/dona.yaml; systemctl show -p InvocationID dona-host web@v1; dona export web"
	)
	// Since 0.6.0, the setup of a new machine turns on compression and the other optional flags.
	hasOptions := version != "0.4.0" && version != "0.5.0"
	response, advice := "9000 bytes", 1
	if hasOptions {
		response, advice = "Content-Encoding: gzip", 0
	}
	m := newReleasedMachine(t, commit)
	m.await(t, response, "sh", "-c", request)
	before := m.sh(t, settings)

	m.sh(t, "dpkg --install dodona_*.deb")
	for _, command := range []string{"dona setup web", oldSetup} {
		if out := m.sh(t, command); strings.Count(out, "add --compress to") != advice || strings.Contains(out, "warning") {
			t.Errorf("want %d lines of advice and no warning:\n%s", advice, out)
		}
	}
	if after := m.sh(t, settings); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	m.reboot(t)
	m.await(t, response, "sh", "-c", request)
	flags := m.sh(t, "systemctl show -p Environment dona-proxy web@v1")
	for _, option := range []string{"--bake", "--compress", "--explore", "--last-drain-timeout"} {
		if got := strings.Contains(flags, option); got != hasOptions {
			t.Errorf("%s is set after the upgrade: %t, want %t", option, got, hasOptions)
		}
	}

	m.sh(t, `sed -i 's/^PROXY_ARGS="/&--compress /' /etc/dona/dona-proxy.env; systemctl restart dona-proxy`)
	m.await(t, "Content-Encoding: gzip", "sh", "-c", request)

	// A move requires the name of a stopped version that has never had a rollout.
	m.sh(t, "systemctl stop web@v1; systemctl restart dona-host")
	m.await(t, "v1\n", "dona", "status", "web", "--stable")
}
