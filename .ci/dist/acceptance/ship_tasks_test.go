//go:build linux && systemd

package acceptance

import (
	"regexp"
	"strings"
	"testing"
)

// TestShipTasks covers dona exec, workers and persistent paths for a directory.
func TestShipTasks(t *testing.T) {
	requireApplications(t)
	newPlainSite(t, "--health /up --persist uploads --persist var/cache --worker queue=./work --worker-stop-timeout 5s").runStages(t, []plainStage{
		{"exec", plainSite.exec}, {"links", plainSite.links}, {"failing worker", plainSite.failingWorker},
		{"host down", plainSite.hostDown}, {"new path", plainSite.newPath}, {"removal", plainSite.removal},
	})
}

// checkExec requires the same of a directory and an image.
func (m *machine) checkExec(t *testing.T) {
	args := []string{"a b", "", `it's "x"`, `\n\`, "$HOME ${HOME} `id`", "%i", ";", "*", "--json", "--help", "two\nlines"}
	if got := m.with("dona", "exec", "web", "--", "printf", "%s|").run(t, args...); got != strings.Join(args, "|")+"|" {
		t.Errorf("the arguments have become %q", got)
	}
	m.prints(t, "piped\n", "echo piped | dona exec web -- cat")
	m.prints(t, "out\n", "dona exec web -- sh -c 'echo out; echo err >&2' 2>stderr; test $(cat stderr) = err")
	m.prints(t, "\n", `CALLER=private dona exec web -- sh -c 'echo $CALLER'`)
	m.exits(t, 42, "env -i /usr/bin/dona exec web -- sh -c 'exit 42'")
	m.exits(t, 127, "dona exec web -- absent")
	m.exits(t, 1, "dona exec web --variant absent -- true", "does not exist")
	for _, signal := range []string{"TERM", "HUP", "USR1"} {
		m.exits(t, 9, `: >signal.log
			dona exec web -- sh -c 'trap "exit 9" `+signal+`; echo ready; while :; do sleep 0.1; done' >signal.log &
			until grep -q ready signal.log; do sleep 0.1; done
			kill -`+signal+` $!
			wait $!`)
	}
	local.run(t, "cp", "testdata/terminal", m.dir+"/share/")
	const console = `echo "name?"; read name; stty size; trap "exit 8" INT; echo "$name is ready"; while :; do sleep 0.1; done`
	m.exits(t, 8, "./terminal dona exec web -- sh -c '"+console+"'", "31 99", "typed is ready")
}

func (s plainSite) exec(t *testing.T) {
	s.exits(t, 1, "dona exec web -- true", "no stable version")
	s.await(t, "there is no stable version yet", "journalctl", "-u", "dona-worker-web@queue")
	s.build(t, "v1", "")
	s.exits(t, 0, "echo OWN=first-secret | dona ship web v1 --env-file -; "+endlessRollouts)
	s.checkExec(t)

	s.build(t, "v2", "")
	s.exits(t, 0, killAt(" -> ", "dona ship web v2 --variant v2"))
	const identify = ` -- sh -c 'echo $(cat version) $(id -un) $OWN; ! touch version 2>/dev/null'`
	s.prints(t, "v1 web first-secret\n", "dona exec web"+identify)
	s.prints(t, "v2 web first-secret\n", "dona exec web --variant v2"+identify)
	s.exits(t, 0, "dona rollout rollback web")
	s.awaitVersions(t, s.stable(t))
	s.prints(t, "start v1\n", "cat /srv/web/.persist/uploads/work.log")
}

// links has the application and its archives put links where root will work.
func (s plainSite) links(t *testing.T) {
	const outside = "find /opt/outside -printf '%p %u %m %s\n' | sort"
	s.sh(t, "mkdir -p /opt/outside/cache; echo kept >/opt/outside/cache/file; cp plain/uploads/seed /opt/outside")
	before := s.sh(t, outside)
	s.exits(t, 0, "dona exec web -- sh -ec 'ln -s /opt/outside uploads/link; ln -sf /opt/outside/seed uploads/seed; ln -s /opt/outside var/cache/link'")
	for _, script := range []string{"mv /srv/web/.persist/uploads /srv/web/.persist/moved", "ln -s /opt/outside /srv/web/.persist/later", "rm uploads"} {
		s.exits(t, 1, "dona exec web -- "+script, "Permission denied")
	}
	for version, change := range map[string]string{
		"at":     "rm -r uploads; ln -s /opt/outside uploads",
		"above":  "ln -s /opt/outside var",
		"inside": "mkdir elsewhere; ln -s elsewhere var",
		"file":   "rm -r uploads; touch uploads",
		"state":  "ln -s /var/lib/web/../dona state",
		"key":    "ln -s /var/lib/web/identity key",
	} {
		s.build(t, version, change)
		omits(t, s.exits(t, 1, "dona ship web "+version, "link"), "dona: install")
	}
	s.exits(t, 2, "dona setup web --persist ../blog", "must not contain ..")
	s.exits(t, 1, "dona setup web --persist /opt/outside", "is absolute")
	s.exits(t, 2, "dona setup web --persist uploads --persist uploads/link", "is inside")

	s.sh(t, "systemctl stop dona-worker-web@queue") // each release would watch it
	for _, version := range []string{"p1", "p2", "p3", "p4", "p5", "p6"} {
		s.build(t, version, "mkdir uploads/link; echo new | tee uploads/link/new uploads/seed; ln -s /var/lib/web/files files")
		s.exits(t, 0, "dona ship web "+version+" --no-fallback"+urgently)
	}
	s.sh(t, "systemctl start dona-worker-web@queue")
	s.prints(t, "", "grep -lx v1 /srv/web/*/version || true")
	s.prints(t, before, outside)
	s.prints(t, "/opt/outside\n", "dona exec web -- readlink uploads/link")
}

func (s plainSite) failingWorker(t *testing.T) {
	s.build(t, "idle", "touch idle")
	out := s.exits(t, 1, "dona ship web idle"+urgently, "the worker queue", "exited with code 4", "cannot work with [OWN]", "nothing was rolled back")
	omits(t, out, "first-secret")
	s.await(t, "exited with code 4", "dona", "status", "web", "--json")

	s.build(t, "stubborn", "touch stubborn")
	s.exits(t, 0, "dona ship web stubborn"+urgently)
	s.build(t, "v3", "")
	s.exits(t, 0, "dona ship web v3 --no-fallback"+urgently)
	s.await(t, "queue was killed 5s after SIGTERM", "journalctl", "-u", "dona-worker-web@queue")
	s.await(t, "start stubborn\nstart v3\n", "cat", "/srv/web/.persist/uploads/work.log")
	s.await(t, "1\n", "pgrep", "-cfx", "/bin/sh ./work")
}

func (s plainSite) hostDown(t *testing.T) {
	s.sh(t, "systemctl disable --now dona-host")
	s.reboot(t)
	s.await(t, "start v3\nend v3\nstart v3\n", "cat", "/srv/web/.persist/uploads/work.log")
	s.exits(t, 0, "dona exec web -- cat version", "last known to be stable", "v3\n")
	s.sh(t, "dona setup web")
}

func (s plainSite) newPath(t *testing.T) {
	s.sh(t, "dona setup web --persist uploads --persist var/cache --persist logs")
	s.exits(t, 0, "dona ship web --back=$(dona status web --stable)", "was installed without --persist logs")
	omits(t, s.exits(t, 0, "dona ship web --apply-edits"+urgently), "warning")
	s.exits(t, 0, "dona exec web -- touch logs/new; test -L /srv/web/.persist/uploads/link")
	s.exits(t, 0, "dona ship web v3", "nothing changed")
}

func (s plainSite) removal(t *testing.T) {
	s.sh(t, `dona setup web --worker 'other=sh -c "touch \"uploads/a b\"; exec sleep infinity"'`)
	s.await(t, "a b", "ls", "/srv/web/.persist/uploads")
	omits(t, s.exits(t, 0, "dona status web", "worker other"), "worker queue")
	s.exits(t, 0, "systemctl stop dona-worker-web@other; dona ship web v3", "the worker other is stopped")
	s.sh(t, "dona setup web; dona setup web --remove")
	s.prints(t, "", "systemctl list-units --plain --no-legend 'dona-worker-*'; find /etc/systemd/system -name 'dona-worker*'; test -e /srv/web/.persist/logs/new")
}

// TestShipAddedMachine has a worker on a machine whose identity can only read the status of a variant.
func TestShipAddedMachine(t *testing.T) {
	requireApplications(t)
	n := newNetwork(t)
	first, added := plainSite{n.newMachine(t, 1)}, plainSite{n.newMachine(t, 2)}
	for _, s := range []plainSite{first, added} {
		local.run(t, "cp", "-r", "testdata/plain", s.dir+"/share/")
		s.sh(t, "dpkg --install dodona_*.deb")
		s.build(t, "v1", "")
		s.build(t, "v2", "")
	}
	out := first.exits(t, 0, "dona setup web --listen 127.0.0.1:8080 --persist uploads --advertise 10.0.0.1 --invite -- ./serve", "each machine has its own data")
	added.sh(t, "dona setup web --worker queue=./work --join "+regexp.MustCompile(`donajoin_\S+`).FindString(out))
	awaitLog := func(want string) { added.await(t, want, "cat", "/srv/web/.persist/uploads/work.log") }

	first.exits(t, 0, "dona ship web v1 --variant v1; "+strings.Replace(endlessRollouts, "standby: 2s", "standby: 1h", 1))
	added.exits(t, 0, "dona ship web v1 --variant v1; dona ship web v2 --variant v2")
	awaitLog("start v1\n")
	added.prints(t, "v1\n", "dona exec web -- cat version")
	first.exits(t, 0, "dona ship web v2 --variant v2"+urgently)
	awaitLog("start v1\nend v1\nstart v2\n")
	first.exits(t, 0, "dona ship web --back")
	awaitLog("start v2\nend v2\nstart v1\n")
}
