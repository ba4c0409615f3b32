//go:build linux && systemd

package acceptance

import (
	"flag"
	"strings"
	"testing"
)

var previous = flag.String("previous", "", "directory of the previous release's programs, from .ci/compat previous, for TestUpgradedServer")

// TestUpgradedServer sets up a machine with the programs and units of the previous release, installs
// the package and repeats the setup.
func TestUpgradedServer(t *testing.T) {
	if *previous == "" {
		t.Skip("requires -previous")
	}
	t.Run("setup", testUpgrade)
	t.Run("guide", testUpgradeGuide)
	t.Run("ship", testShipAfterUpgrade)
	t.Run("versions", testShippedVersions)
}

const oldSetup = "dona setup web --listen 127.0.0.1:8080 --health / --start v1 -- python3 -m http.server -b 127.0.0.1 {port}"

// upgradeHost installs the package and restarts the host, which would reject the changes of a newer CLI.
func upgradeHost(t *testing.T, m *machine) {
	m.sh(t, "dpkg --install dodona_*.deb; systemctl restart dona-host")
	m.await(t, "web", "dona", "services")
}

func newReleasedMachine(t *testing.T) *machine {
	m := newOfflineMachine(t)
	releases := strings.Fields(readFile(t, root+"/internal/testing/compat/testdata/releases.txt"))
	commit := releases[len(releases)-1]
	local.run(t, "cp", *previous+"/dona", *previous+"/dona-host", m.dir+"/share/")
	m.sh(t, "dpkg --install dodona_*.deb; mv dona dona-host /usr/bin/")
	for _, unit := range []string{"dona-host.service", "dona-proxy.service", "dona-run@.service"} {
		m.write(t, "/usr/lib/systemd/system/"+unit, local.run(t, "git", "show", commit+":examples/deploy/systemd/"+unit))
	}
	m.write(t, "/srv/web/v1/app.js", strings.Repeat("start();\n", 1000))
	m.sh(t, oldSetup)
	return m
}

// testUpgradeGuide upgrades and goes back. Only the package commands differ from the page, because the
// machine has the previous release's programs, but not its package.
func testUpgradeGuide(t *testing.T) {
	const page = "operations/upgrading.md"
	m := newReleasedMachine(t)
	packages := strings.NewReplacer(
		"apt install --allow-downgrades ./previous/dodona_*.deb", "install previous/* /usr/bin/",
		"apt install", "dpkg --install")
	m.sh(t, "mkdir previous; cp /usr/bin/dona /usr/bin/dona-host previous; dona flag set web kept-flag --percent 10 --variant v2")
	for _, heading := range []string{"A server from dona setup", "Go back"} {
		m.sh(t, packages.Replace(pageBlocks(t, page, heading, "sh")[0]))
		m.await(t, "kept-flag", "dona", "flag", "list", "web")
		m.await(t, "start()", "curl", "-fsS", "http://127.0.0.1:8080/app.js")
	}
}

// testShipAfterUpgrade does not repeat the setup.
func testShipAfterUpgrade(t *testing.T) {
	m := newReleasedMachine(t)
	awaitPage := func(want string) { m.await(t, want, "curl", "-fsS", "http://127.0.0.1:8080/app.js") }
	upgradeHost(t, m)
	m.sh(t, "mkdir build; echo shipped >build/app.js; dona ship web build --skip-checks test")
	awaitPage("shipped")

	m.sh(t, "echo KEY=1 | dona ship web --env-file - --skip-checks test --no-fallback")
	m.awaitVersions(t, strings.TrimSpace(m.sh(t, "dona status web --stable")))
	m.sh(t, "dona ship web --back=v1")
	awaitPage("start()")
}

// testShippedVersions has the release's own dona ship install two versions.
func testShippedVersions(t *testing.T) {
	m := newReleasedMachine(t)
	awaitPage := func(want string) { m.await(t, want, "curl", "-fsS", "http://127.0.0.1:8080/app.js") }
	names := map[string]string{}
	for _, version := range []string{"older", "newer"} {
		m.sh(t, "mkdir "+version+"; echo "+version+" >"+version+"/app.js")
		m.sh(t, "echo KEY="+version+" | dona ship web "+version+" --env-file - --no-fallback"+urgently)
		names[version] = m.stable(t)
	}
	upgradeHost(t, m)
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

func testUpgrade(t *testing.T) {
	const (
		request  = "curl -fsS -D- -H 'Accept-Encoding: gzip' -o /dev/null -w '%{size_download} bytes' http://127.0.0.1:8080/app.js"
		settings = "cat /etc/dona/{web,dona-proxy}.env /var/lib/dona/dona.yaml; systemctl show -p InvocationID web@v1; dona export web"
		hostRun  = "systemctl show -p InvocationID dona-host"
		response = "Content-Encoding: gzip"
	)
	m := newReleasedMachine(t)
	m.await(t, response, "sh", "-c", request)
	before := m.sh(t, settings)

	upgradeHost(t, m)
	before += m.sh(t, hostRun)
	for _, command := range []string{"dona setup web", oldSetup} {
		if out := m.sh(t, command); strings.Contains(out, "add --compress to") || strings.Contains(out, "warning") {
			t.Errorf("want no advice and no warning:\n%s", out)
		}
	}
	after := m.sh(t, settings) + m.sh(t, hostRun)
	if after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	m.reboot(t)
	m.await(t, response, "sh", "-c", request)
	flags := m.sh(t, "systemctl show -p Environment dona-proxy web@v1")
	for _, option := range []string{"--bake", "--compress", "--explore", "--last-drain-timeout"} {
		if !strings.Contains(flags, option) {
			t.Errorf("the upgrade has removed %s", option)
		}
	}

	// A move requires the name of a stopped version that has never had a rollout.
	m.sh(t, "systemctl stop web@v1; systemctl restart dona-host")
	m.await(t, "v1\n", "dona", "status", "web", "--stable")
}
