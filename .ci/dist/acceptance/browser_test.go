//go:build linux && systemd

package acceptance

import (
	"strings"
	"testing"
)

// officeSite has a page behind a login, which runs the version's script. While /mnt/hold exists, it
// delays the browser.
const officeSite = `import os, time

FORM = b"<form method=post>Please enter your account <input name=user><input name=password type=password><button>Go</button></form>"

def app(environ, start_response):
    headers = [("Content-Type", "text/html")]
    if "Chrome" in environ.get("HTTP_USER_AGENT", "") and os.path.exists("/mnt/hold"):
        open("/var/lib/web/opened", "w").close()
        time.sleep(8)
    if environ["wsgi.input"].read() == b"user=tester&password=only-for-tests":
        start_response("303 See Other", [("Location", "https://example.com/"), ("Set-Cookie", "session=1; Secure")])
        return []
    start_response("200 OK", headers)
    if environ.get("HTTP_COOKIE") != "session=1":
        return [FORM]
    return [b"<h1>The confidential orders of today</h1><script>" + open("script.js", "rb").read() + b"</script>"]
`

// inBrowser defines a shell function that runs a command with the user and the namespaces of the browser.
const inBrowser = `pid=$(systemctl show --value -p MainPID 'dona-browser@*' | grep -m1 '^[1-9]')
user=$(stat -c %u /proc/$pid)
inside() { nsenter --target $pid --mount --net --setuid $user --setgid $user "$@"; }
`

func TestWebsiteBrowser(t *testing.T) {
	m := newOfflineMachine(t)
	m.sh(t, `dpkg -i /mnt/dodona_*.deb
		dona setup web --listen 127.0.0.1:8080 -- gunicorn --threads 8 -b '127.0.0.1:{port}' app:app
		echo 'RUN_ARGS=--rehearse-url https://example.com' >>/etc/dona/web.env`)
	for version, script := range map[string]string{"v1": `console.error("confidential")`, "v2": "confidential()"} {
		m.write(t, "/srv/web/"+version+"/app.py", officeSite)
		m.write(t, "/srv/web/"+version+"/script.js", script)
	}
	m.write(t, "/root/web.yaml", "{service: web, rollout: {auto: true, explore_login: {page: /, user: tester}}}")
	m.sh(t, `systemctl enable --now web@v1
		printf only-for-tests | install -o dona-host -m 600 /dev/stdin /var/lib/dona/web.password
		echo 'plugins: {analysis: {dona-rehearsal: {secrets: {web: {file: web.password}}}}}' >>/var/lib/dona/dona.yaml
		systemctl restart dona-host
		dona apply -f /root/web.yaml
		touch /mnt/hold
		systemctl enable --now web@v2`)
	awaitReport := func(want string) { m.await(t, want, "dona", "rollout", "report", "web") }
	awaitBrowser := func() {
		m.await(t, "renderer", "sh", "-c", "systemctl status --full 'dona-browser@*'")
	}
	awaitNoBrowser := func() {
		m.await(t, "none", "sh", "-c", "grep -qs dona-browser@ /proc/[0-9]*/cgroup || echo none")
	}

	// The host's own unit cannot run a browser.
	awaitReport("run dona setup SERVICE --browser")
	m.sh(t, "dona setup web --browser")
	// Setup tries a browser of its own, whose unit is named after root's user ID.
	m.await(t, "none", "sh", "-c", `grep -qs 'dona-browser@.*-0\.service' /proc/[0-9]*/cgroup || echo none`)
	awaitBrowser()
	m.fails(t, inBrowser+`inside cat /var/lib/dona/dona.yaml || inside ls /etc/dona/ || inside bash -c ': </dev/tcp/127.0.0.1/7600'`,
		"No such file", "Permission denied", "Connection refused")
	m.fails(t, "setpriv --reuid web --regid web --clear-groups python3 -c \"import socket; socket.socket(socket.AF_UNIX).connect('/run/dona-browser')\"",
		"Permission denied")

	m.await(t, "opened", "ls", "/var/lib/web")
	m.sh(t, "systemctl kill --signal KILL 'dona-browser@*'")
	awaitReport("the browser has crashed")
	awaitBrowser()
	m.sh(t, `mkdir -p /run/systemd/system/dona-host.service.d
		printf '[Service]\nRestart=no\n' >/run/systemd/system/dona-host.service.d/test.conf
		systemctl daemon-reload
		systemctl kill --kill-whom main --signal KILL dona-host`)
	awaitNoBrowser()

	m.sh(t, "rm /mnt/hold; systemctl restart dona-host")
	m.fails(t, "dona rollout watch web --variant v2", "the page that follows the login at / on v2 throws an exception; it works on v1")
	awaitNoBrowser()
	stored := m.sh(t, `dona attest fetch web --evidence --out /root/report
		find /root/report -type f -exec cat {} +; dona export web --include-secrets; journalctl`)
	for _, private := range []string{"only-for-tests", "confidential"} {
		if strings.Contains(stored, private) {
			t.Errorf("the evidence, the export or the journal has %q", private)
		}
	}
}
