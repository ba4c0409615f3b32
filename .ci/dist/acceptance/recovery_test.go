//go:build linux && systemd

package acceptance

import (
	"strconv"
	"strings"
	"testing"
)

// fragileApplication responds with its version and arguments. It exits at startup if $DATABASE is
// mistyped, is unhealthy while /mnt/outage exists, and exits with CODE on /exit/CODE.
const fragileApplication = `import http.server, os, sys

assert os.environ.get("DATABASE") != "mistyped"

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/exit/"):
            os._exit(int(self.path[6:]))
        known = self.path in ("/", os.environ.get("HEALTH_PATH", "/up"))
        self.send_response(200 if known and not os.path.exists("/mnt/outage") else 503)
        self.end_headers()
        self.wfile.write(" ".join([os.path.basename(os.getcwd())] + sys.argv[1:]).encode())

    def log_message(self, *args):
        pass

with open("/run/web@%s/port" % os.path.basename(os.getcwd()), "w") as file:
    file.write(os.environ["PORT"])
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
`

// killWorkerForMemory does what systemd-oomd does: it marks the unit's cgroup, and a process in it
// dies. That process is an orphan, so that systemd reaps it.
const killWorkerForMemory = `cgroup=/sys/fs/cgroup$(systemctl show --value -p ControlGroup web@v1)
	python3 -c 'import os, sys; [os.setxattr(sys.argv[1], "user." + name, b"1") for name in ("oomd_ooms", "oomd_kill")]' $cgroup
	worker=$(sleep 600 >/dev/null 2>&1 & echo $!)
	echo $worker >$cgroup/cgroup.procs
	kill -KILL $worker`

type recovery struct{ *machine }

// TestWebsiteRecovery checks which exits the application's unit restarts after, on a machine that
// was set up with a stored unit that dona setup must repair.
func TestWebsiteRecovery(t *testing.T) {
	r := recovery{newOfflineMachine(t)}
	for _, stage := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"repair", r.repair}, {"exits", r.exits}, {"start timeout", r.startTimeout},
		{"settings of one version", r.rolledBackSettings}, {"shared settings", r.sharedSettings}, {"retirement", r.retirement},
		{"lost settings", r.lostSettings},
	} {
		if !t.Run(stage.name, stage.run) {
			return
		}
	}
}

func (r recovery) invocation(t *testing.T, unit string) string {
	return strings.TrimSpace(r.run(t, "systemctl", "show", "--value", "-p", "InvocationID", unit))
}

func (r recovery) awaitSite(t *testing.T, want string) {
	t.Helper()
	r.await(t, want, "curl", "-fsS", "--max-time", "10", "http://127.0.0.1:8080/")
}

// awaitRestart runs a script that makes v1 exit, and waits until systemd has started it again.
func (r recovery) awaitRestart(t *testing.T, script string) {
	t.Helper()
	before := r.invocation(t, "web@v1")
	r.sh(t, script)
	r.await(t, "active", "sh", "-ec", `test "$(systemctl show --value -p InvocationID web@v1)" != $0; systemctl is-active web@v1`, before)
	r.awaitSite(t, "v1")
}

// awaitEnd waits until a version has exited, is disabled, and is not waiting for a restart.
func (r recovery) awaitEnd(t *testing.T, version string) {
	t.Helper()
	const state = `echo $(systemctl is-active $0) $(systemctl is-enabled $0) | sed s/^failed/inactive/`
	r.await(t, "inactive disabled", "sh", "-c", state, "web@"+version)
}

func (r recovery) repair(t *testing.T) {
	const template = "/usr/lib/systemd/system/dona-run@.service"
	r.sh(t, "dpkg --install dodona_*.deb; cp "+template+" current.service")
	r.write(t, template, readFile(t, root+"/cmd/dona/internal/site/setup/testdata/dona-run-0.4.0.service"))
	r.write(t, "/srv/web/v1/app.py", fragileApplication)
	r.write(t, "/etc/systemd/system/web@.service.d/quick.conf", "[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestartSec=100ms\n")
	r.sh(t, "dona setup web --listen 127.0.0.1:8080 --health /up --start v1 -- python3 app.py")
	before := r.invocation(t, "web@v1")

	r.sh(t, "sed -i 's/^User=.*/&\\nLimitNOFILE=4321/' /etc/systemd/system/web@.service; cp current.service "+template)
	if out := r.sh(t, "dona setup web"); strings.Contains(out, "warning") {
		t.Errorf("the repair is incomplete:\n%s", out)
	}
	r.await(t, "4321", "systemctl", "show", "-p", "LimitNOFILE", "web@v1")
	if r.invocation(t, "web@v1") != before {
		t.Error("the repair restarted the application")
	}
}

func (r recovery) exits(t *testing.T) {
	r.awaitRestart(t, killWorkerForMemory)
	r.await(t, "oom-kill", "journalctl", "-u", "web@v1")
	for _, signal := range []string{"TERM", "KILL"} {
		r.awaitRestart(t, "kill -"+signal+" $(systemctl show --value -p MainPID web@v1)")
	}
	for _, code := range []int{0, 6} {
		r.awaitRestart(t, "! curl -s http://127.0.0.1:$(cat /run/web@v1/port)/exit/"+strconv.Itoa(code))
	}
	r.sh(t, "systemctl stop web@v1")
	r.await(t, "ActiveState=inactive\nUnitFileState=enabled\n", "systemctl", "show", "-p", "ActiveState,UnitFileState", "web@v1")
}

func (r recovery) startTimeout(t *testing.T) {
	const dropIn = "/etc/systemd/system/web@.service.d/timeout.conf"
	r.write(t, dropIn, "[Service]\nTimeoutStartSec=2s\n")
	r.fails(t, "touch outage; systemctl daemon-reload; systemctl start web@v1", "timeout")
	r.sh(t, "rm "+dropIn+"; systemctl daemon-reload; rm outage")
	r.await(t, "active", "systemctl", "is-active", "web@v1")
	r.awaitSite(t, "v1")
}

// releaseBroken returns the output of the watch.
func (r recovery) releaseBroken(t *testing.T, version string) string {
	t.Helper()
	r.fails(t, "cp -r /srv/web/v1 /srv/web/"+version+"; systemctl enable --now web@"+version, "failed")
	out, err := r.try("dona", "rollout", "watch", "web", "--variant", version, "--max-wait", "2m")
	if err == nil || !strings.Contains(out, "ROLLED_BACK") {
		t.Fatalf("%s was not rolled back: %v\n%s", version, err, out)
	}
	r.awaitEnd(t, version)
	return out
}

func (r recovery) rolledBackSettings(t *testing.T) {
	r.write(t, "/etc/dona/web@v2.env", "DATABASE=mistyped\n")
	if out := r.releaseBroken(t, "v2"); strings.Contains(out, "web.env") {
		t.Errorf("the shared file has not changed:\n%s", out)
	}
	r.awaitRestart(t, "systemctl restart web@v1")
}

func (r recovery) sharedSettings(t *testing.T) {
	const warning = "/etc/dona/web.env changed after web@v1 started"
	r.sh(t, "echo DATABASE=mistyped >>/etc/dona/web.env")
	if out := r.releaseBroken(t, "v3"); !strings.Contains(out, warning) {
		t.Errorf("the watch has no warning:\n%s", out)
	}
	r.await(t, warning, "journalctl", "-u", "web@v3")
	r.sh(t, "sed -i /DATABASE/d /etc/dona/web.env")
}

func (r recovery) retirement(t *testing.T) {
	r.write(t, "/etc/dona/web@v4.env", "HEALTH_PATH=/healthz\nRUN_ARGS=--health /healthz\nCOMMAND=python3 app.py new\n")
	r.sh(t, `dona apply -f - <<<'{service: web, rollout: {auto: true, steps: [50, 100], step: 1h, standby: 1s}}'
		cp -r /srv/web/v1 /srv/web/v4; systemctl enable --now web@v4`)
	r.await(t, "v1 -> v4", "dona", "rollout", "status", "web")
	r.sh(t, "dona rollout promote web --all")
	r.awaitSite(t, "v4 new")
	r.awaitEnd(t, "v1")
	r.sh(t, "systemctl enable --now web@v1") // succeeds, and the host stops it again
	r.awaitEnd(t, "v1")
}

func (r recovery) lostSettings(t *testing.T) {
	const warning = "v5 loses the value of COMMAND, HEALTH_PATH, RUN_ARGS in /etc/dona/web@v4.env"
	r.sh(t, "cp -r /srv/web/v1 /srv/web/v5; systemctl enable --now web@v5")
	r.await(t, warning, "dona", "status", "web")
	r.await(t, warning, "sh", "-c", "! dona rollout watch web --variant v5 --max-wait 1s")
}
