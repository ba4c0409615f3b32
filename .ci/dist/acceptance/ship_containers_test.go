//go:build linux && systemd

package acceptance

import (
	"strings"
	"testing"
)

func (s *shop) badImages(t *testing.T) {
	s.unchangedBy(t, func() {
		for script, want := range map[string]string{
			"dona ship web --image " + registry + "/web:late":                 "manifest unknown",
			"dona ship web --image absent --pull=false":                       "no such image",
			"dona ship web --image busybox --pull=false":                      "exposes no TCP port",
			"dona ship web build":                                             "specify --image",
			"echo CONTAINER_ARGS=--network=typo | dona ship web --env-file -": "typo",
			"echo CONTAINER_ARGS=--mistyped | dona ship web --env-file -":     "unknown flag: --mistyped",
			"echo CONTAINER_ARGS=-p 8000:8000 | dona ship web --env-file -":   "remove -p",
		} {
			s.rejected(t, script, want)
		}
	})
}

// checkContainers does not wait, because a unit has stopped only when its container is gone.
func (s *shop) checkContainers(t *testing.T, version string) {
	t.Helper()
	got := strings.TrimSpace(s.sh(t, "docker ps --all --filter name=dona --format {{.Names}}"))
	if strings.TrimPrefix(got, "dona_web_") != version {
		t.Errorf("want only the container of %q, got %q", version, got)
	}
}

func (m *machine) checkPublished(t *testing.T, version, ip string) (port string) {
	t.Helper()
	got := strings.TrimSpace(m.sh(t, "docker port dona_web_"+version))
	port, found := strings.CutPrefix(got, "8000/tcp -> "+ip+":")
	if !found || strings.Contains(port, "\n") {
		t.Fatalf("want one port on %s, got %q", ip, got)
	}
	return port
}

func (s *shop) containerLifetime(t *testing.T) {
	s.release(t, s.version, "echo STUBBORN=1 | dona ship web --env-file - --no-fallback"+urgently)
	name := s.stable(t)
	unit := "web@" + name
	s.added.fails(t, ": </dev/tcp/10.0.0.1/"+s.checkPublished(t, name, "127.0.0.1"), "Connection refused")

	supervisor := "$(systemctl show --value -p MainPID " + unit + ")"
	s.sh(t, "kill -KILL "+supervisor+"; systemctl stop "+unit)
	s.checkContainers(t, "")
	s.sh(t, "systemctl start "+unit+"; systemctl stop "+unit)
	s.checkContainers(t, "")
	s.await(t, "got the stop signal", "journalctl", "-u", unit)

	s.sh(t, "dona ship web --back="+name)
	invocation := "systemctl show --value -p InvocationID " + unit
	for _, fault := range []string{"kill -KILL " + supervisor, "kill -KILL $(pgrep -xP " + supervisor + " docker)", "systemctl restart docker"} {
		before := strings.TrimSpace(s.sh(t, invocation+"; "+fault))
		s.await(t, "active", "sh", "-ec", `test "$(`+invocation+`)" != $0; systemctl is-active `+unit, before)
		s.checkSite(t)
		s.checkContainers(t, name)
	}
}

// slowStart would lose requests if the engine's open port counted as healthy.
func (s *shop) slowStart(t *testing.T) {
	s.sh(t, "dona setup web --health none")
	s.release(t, s.version, `printf 'STUBBORN=\nSTART_DELAY=10\n' | dona ship web --env-file -`+urgently)
	s.sh(t, "dona setup web --health /up; rm /etc/dona/web@"+s.stable(t)+".env")
}

// uncaughtError has a container print a trace, which must only raise a warning.
func (s *shop) uncaughtError(t *testing.T) {
	s.sh(t, "dona apply -f - <<<'"+quickRollouts+"'")
	s.build(t, "noisy", `printf 'TypeError: planted\n    at total (/app/cart.js:7:3)\n' >trace; sed -i '2a cat trace >&2' serve`)
	s.release(t, "noisy", s.command(""))
	name := s.stable(t)
	s.await(t, name+" prints a new uncaught error: TypeError at cart.js:7 in total; count: 1,", "dona", "status", "web")
	s.await(t, "TypeError: planted", "journalctl", "-u", "web@"+name)
	s.sh(t, "dona rollout accept web --difference uncaught --variant "+name)
}

// ownWorker is a unit that a user has written in place of dona setup --worker.
const ownWorker = `[Unit]
BindsTo=web@%i.service
After=web@%i.service
[Service]
User=web
SupplementaryGroups=docker
WorkingDirectory=/srv/web/%i
EnvironmentFile=/etc/dona/web.env
EnvironmentFile=-/etc/dona/web@%i.env
ExecStart=docker run --rm --init --name web-worker-%i --cap-drop AUDIT_WRITE --network shop_default -e REDIS_URL --pull never dona/web:%i ./worker
ExecStopPost=-docker rm --force web-worker-%i
Restart=always
RestartSec=3
`

func (s *shop) workflow(t *testing.T) {
	s.write(t, "/etc/systemd/system/web-worker@.service", ownWorker)
	s.sh(t, "systemctl add-wants web@.service web-worker@.service")

	workflow := guideBlocks(t, "Release from CI", "yaml")[0]
	local.run(t, engineFiles+"/actionlint", writeFile(t, workflow))
	_, script, _ := strings.Cut(workflow, "run: |\n")
	s.build(t, "commit", "")
	s.release(t, "commit", `set -o pipefail; mkdir checkout; cp -r Dockerfile build checkout; cd checkout
		IMAGE=`+registry+`/web:0123abc REGISTRY_PASSWORD=any SSH_KEY=$(cat ~/.ssh/id_ed25519) KNOWN_HOSTS=$(ssh-keyscan example.com)
		rm ~/.ssh/{id_ed25519,known_hosts}
		`+strings.ReplaceAll(script, "registry.example.com", registry))
	s.await(t, "web-worker-"+s.stable(t), "docker", "ps")
}

// ownCommand moves a site from its own docker command to the engine, and back to that version.
func (s *shop) ownCommand(t *testing.T) {
	const warning = "published on all addresses"
	awaitBlog := func(want string) { s.await(t, want, "curl", "-fsS", "https://blog.example.com/version") }
	s.await(t, warning, "bash", "-c", `dona setup blog --domain blog.example.com --health /up -- \
		docker run --rm --init --cap-drop AUDIT_WRITE -p '{port}:80' dona/web:`+s.stable(t)+" httpd -f")
	s.sh(t, "usermod -aG docker blog; mkdir /srv/blog/v1; systemctl enable --now blog@v1")
	s.await(t, warning, "journalctl", "-u", "blog@v1")
	awaitBlog(s.version)

	s.build(t, "owned", "")
	s.sh(t, `dona setup blog --engine docker --port 81 -- httpd -f -p '{port}'
		echo CONTAINER_ARGS=--cap-drop=AUDIT_WRITE | dona ship blog --env-file - --no-fallback `+s.source+urgently)
	awaitBlog("owned")
	s.sh(t, "dona ship blog --back v1")
	awaitBlog(s.version)
	s.sh(t, "dona setup blog --remove; test ! -e /etc/systemd/system/blog@.service.d")
}
