//go:build linux && systemd

package acceptance

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/dist/acceptance/transcript"
)

// application starts slowly, and responds with its version and machine.
const application = `import os, time
from typing import Any

time.sleep(2)
assert "NOTIFY_SOCKET" in os.environ  # the unit must ignore what gunicorn reports

def app(environ: dict[str, Any], start_response: Any) -> list[bytes]:
    start_response("200 OK", [("Content-Type", "text/plain")])
    machine = "first" if os.path.exists("/etc/dona/dona-proxy.env") else "second"
    return [f"{os.path.basename(os.getcwd())} {machine}".encode()]
`

// sitePages describe a server that dona setup has prepared. No two of their sections have the same heading.
var sitePages = []string{"deploy/server.md", "deploy/ship.md"}

// guide returns the command blocks of a section of the sitePages.
func guide(t *testing.T, heading string) []string { return guideBlocks(t, heading, "sh") }

func guideBlocks(t *testing.T, heading, language string) []string {
	for _, page := range sitePages {
		if strings.Contains(readFile(t, root+"/docs/"+page), "\n## "+heading+"\n") {
			return pageBlocks(t, page, heading, language)
		}
	}
	t.Fatalf("no guide has the section %q", heading)
	return nil
}

// manualSteps returns the commands that do the same without dona ship.
func manualSteps(t *testing.T, heading string) []string {
	return pageBlocks(t, "deploy/systemd.md", heading, "sh")
}

func pageBlocks(t *testing.T, page, heading, language string) (blocks []string) {
	_, section, _ := strings.Cut(readFile(t, root+"/docs/"+page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("the guide has no commands under %q", heading)
	}
	return blocks
}

type website struct {
	first, second, spare *machine
	client               *http.Client
}

func TestWebsite(t *testing.T) {
	n := newNetwork(t)
	w := &website{first: n.newMachine(t, 1), second: n.newMachine(t, 2), spare: n.newMachine(t, 3)}
	w.client = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: certPool(n.roots)}}}
	var other sync.WaitGroup // all mostly wait
	defer other.Wait()
	other.Go(func() { t.Run("sites", func(t *testing.T) { testSites(t, n, w.client) }) })
	other.Go(func() { t.Run("guide", func(t *testing.T) { testWebsiteGuide(t, n) }) })
	for _, stage := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"five commands", w.firstMachine}, {"three more", w.secondMachine}, {"first plugin", w.firstPlugin}, {"repeat", w.repeat},
		{"wrong domain", w.wrongDomain}, {"behind another server", w.behindAnotherServer}, {"restarts", w.restarts}, {"reboots", w.reboots},
		{"host down", w.hostDown}, {"old and broken versions", w.oldAndBroken}, {"CI", w.releaseFromCI}, {"removal", w.removal},
		{"rehearsal", w.rehearsal},
	} {
		if !t.Run(stage.name, stage.run) {
			return
		}
	}
}

// testWebsiteGuide follows the page on a terminal and checks its output, and then renames the site.
// It has example.net, because other tests have example.com and example.org.
func testWebsiteGuide(t *testing.T, n *network) {
	m := n.newMachine(t, 5)
	localize := strings.NewReplacer("example.com", "example.net", "example.org", "www.example.net").Replace
	_, page, _ := strings.Cut(readFile(t, root+"/docs/deploy/server.md"), "\n## Set up the server\n")
	page, _, _ = strings.Cut(page, "\n## Before you ship your own application\n")
	walkthrough, err := transcript.Parse(localize(page), true)
	check(t, err)
	m.write(t, "/mnt/walkthrough.sh", walkthrough.Script)
	out, err := m.tryWithin(releaseLimit, "bash", "-c", walkthrough.Command("walkthrough.sh"))
	t.Log(transcript.Screen(out))
	check(t, err)
	check(t, walkthrough.Check(out))

	rename := guide(t, "Rename a site")
	m.sh(t, localize(rename[0]))
	m.await(t, "Hello again", "curl", "-fsS", "https://www.example.net/")
	m.await(t, "", "sh", "-c", "! curl -fs https://example.net/")
	m.sh(t, "dona setup web --persist uploads; dona ship web build"+urgently+"; dona exec web -- sh -c 'echo kept >uploads/file'")
	m.sh(t, localize(strings.Replace(rename[1], "--health", "--persist uploads --health", 1))+rename[2])
	m.await(t, "Hello again", "curl", "-fsS", "https://example.net/")
	m.prints(t, "kept\n", "dona exec shop -- sh -ec 'touch uploads/file uploads/new; cat uploads/file'")
	m.exits(t, 0, "dona service delete web")
}

// get returns the application's response, or the failure.
func (w *website) get(url string) string {
	response, err := w.client.Get(url)
	if err != nil {
		return "failed: " + err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return fmt.Sprint("failed: ", response.Status, " ", err)
	}
	return string(body)
}

func (w *website) awaitResponse(t *testing.T, want string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if got := w.get("https://example.com/"); got == want {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}

// withTraffic sends up to 30 requests a second while do runs, and returns how many failed.
func (w *website) withTraffic(t *testing.T, do func()) (failed int) {
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan map[string]int, 1)
	go func() {
		responses := map[string]int{}
		for ; ctx.Err() == nil; time.Sleep(time.Second / 30) {
			responses[w.get("https://example.com/")]++
		}
		result <- responses
	}()
	do()
	stop()
	for response, count := range <-result {
		t.Logf("%5d %s", count, response)
		if strings.HasPrefix(response, "failed") {
			failed += count
		}
	}
	return failed
}

func (w *website) withoutLoss(t *testing.T, do func()) {
	t.Helper()
	if failed := w.withTraffic(t, do); failed > 0 {
		t.Errorf("%d requests failed", failed)
	}
}

func (w *website) firstMachine(t *testing.T) {
	setup, start, release := guide(t, "Set up the server")[0], manualSteps(t, "Start the first version")[0], manualSteps(t, "Release the next version")[0]
	if n := strings.Count(setup+start+release, "\n"); n > 5 {
		t.Errorf("the guide takes %d commands", n)
	}
	t.Log(w.first.sh(t, setup))
	w.first.write(t, "/srv/web/v1/app.py", application)
	w.first.sh(t, start)
	if got := w.get("http://example.com/"); got != "v1 first" {
		t.Errorf("immediately after the start, got %q", got)
	}
	w.first.write(t, "/srv/web/v2/app.py", application)
	w.withoutLoss(t, func() { t.Log(w.first.sh(t, release)) })
	w.awaitResponse(t, "v2 first")
	omits(t, w.first.sh(t, "dona setup web --dry-run 2>&1"), "around the proxy")
	for _, port := range []string{"7600", "7601", "7602"} {
		w.second.fails(t, ": </dev/tcp/10.0.0.1/"+port, "Connection refused")
	}
}

func (w *website) secondMachine(t *testing.T) {
	blocks := []string{guide(t, "Add a machine")[0], manualSteps(t, "Add a machine")[0]}
	if n := strings.Count(strings.Join(blocks, ""), "\n"); n > 3 {
		t.Errorf("the guide takes %d commands", n)
	}
	w.second.write(t, "/srv/web/v2/app.py", application)
	w.spare.write(t, "/srv/web/v2/app.py", application)
	invite := func() string { return regexp.MustCompile(`donajoin_\S+`).FindString(w.first.sh(t, blocks[0])) }
	var join string
	w.withoutLoss(t, func() {
		join = strings.Replace(blocks[1], "INVITATION", invite(), 1)
		w.second.sh(t, join)
		w.awaitResponse(t, "v2 second")
		w.second.sh(t, join) // the same machine can repeat it
	})
	w.spare.fails(t, join, "the invitation was already used")
	join = "dona setup web --join - -- gunicorn --threads 8 -b '10.0.0.3:{port}' app:app <<<" + invite()
	w.spare.fails(t, "ip link set eth0 down; "+join, "cannot reach the host on 10.0.0.1")
	w.spare.sh(t, "ip link set eth0 up; "+join)
}

// firstPlugin installs a signed command without a key option or a restart.
func (w *website) firstPlugin(t *testing.T) {
	const invocation = "systemctl show -p InvocationID dona-host"
	before := w.first.sh(t, invocation)
	w.first.write(t, "/srv/smoke.sh", "#!/bin/sh\nexit 0\n")
	w.first.sh(t, "dona plugin cluster install --exec smoke /srv/smoke.sh; dona plugin cluster remove smoke")
	if after := w.first.sh(t, invocation); after != before {
		t.Errorf("the host was restarted: %s, then %s", before, after)
	}
	w.first.fails(t, "runuser -u dona-host -- cat /etc/dona/plugin-signing.key", "Permission denied")
	w.second.sh(t, "test ! -e /etc/dona/plugin-signing.key")
}

func (w *website) repeat(t *testing.T) {
	const state = `systemctl show -p InvocationID dona-host dona-proxy web@v2; cat /etc/dona/*.env /var/lib/dona/dona.yaml /etc/dona/*.key.pub`
	before := w.first.sh(t, "echo SECRET=kept >>/etc/dona/web.env; "+state)
	w.first.sh(t, "dona setup web --domain elsewhere.example.com --dry-run; dona setup web; "+guide(t, "Set up the server")[0])
	if after := w.first.sh(t, state); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	w.first.fails(t, "runuser -u web dona status web", "sudo")
	w.first.fails(t, "rm /etc/dona/operator/cert.pem; dona status web", "systemctl start dona-operator")
	w.first.sh(t, "systemctl start dona-operator; dona status web")
}

func (w *website) wrongDomain(t *testing.T) {
	w.withoutLoss(t, func() {
		w.first.fails(t, "dona setup web --domain typo.example.com", "typo.example.com does not resolve")
		w.first.fails(t, "dona setup web --domain example.com --domain elsewhere.example.com", "resolves to 10.0.0.253", "the proxy has no certificate")
		w.first.sh(t, "dona setup web --domain example.com")
	})
}

// behindAnotherServer also checks that arguments reach the application unchanged.
func (w *website) behindAnotherServer(t *testing.T) {
	m := w.spare
	m.sh(t, "rm /etc/dona/setup.json; systemd-run python3 -m http.server -d /srv 80")
	m.await(t, "", "curl", "-fs", "http://127.0.0.1/")
	m.fails(t, "dona setup shop --domain example.com", "port 80 is in use by python3")
	m.fails(t, "dona setup shop --domain https://example.com", "--domain")
	m.fails(t, "id shop", "no such user")
	args := []string{"a b", "", `it's "x"`, `\n\`, "$HOME ${HOME} `id`", "%i", ";", "#é"}
	m.sh(t, "mkdir -p /srv/shop/v1")
	m.with("sh", "-c", `umask 077; exec "$@"`, "sh", "dona", "setup", "shop", "--listen", "127.0.0.1:8080", "--start", "v1", "--",
		"sh", "-c", `cd; printf '%s|' "$@" >index.html; exec python3 -m http.server -b 127.0.0.1 $PORT`, "sh").run(t, args...)
	m.await(t, strings.Join(args, "|"), "curl", "-fs", "http://127.0.0.1:8080/")
	m.sh(t, "dona setup shop --listen 127.0.0.1:8081; curl -fs http://127.0.0.1:8081/")
}

func (w *website) restarts(t *testing.T) {
	w.first.sh(t, "systemctl stop web@v1") // the standby would hide a gap
	w.withoutLoss(t, func() {
		for range 5 {
			w.first.sh(t, "systemctl restart 'web@*'")
			w.second.sh(t, "systemctl restart 'web@*'")
		}
		w.first.sh(t, "systemctl restart dona-proxy; systemctl restart dona-host; dona status web")
	})
}

func (w *website) reboots(t *testing.T) {
	w.first.reboot(t)
	w.first.awaitVersions(t, "v1", "v2")
	w.awaitResponse(t, "v2 first")
	w.withoutLoss(t, func() { w.second.reboot(t) })
	w.awaitResponse(t, "v2 second")

	w.first.sh(t, `systemctl disable --now web@v1
		dona apply -f - <<<'{service: web, rollout: {auto: true, steps: [50, 100], step: 30s, standby: 5s}}'`)
	machines := []*machine{w.second, w.first}
	for _, m := range machines {
		m.sh(t, "cp -r /srv/web/v2 /srv/web/v3; systemctl enable --now web@v3")
	}
	w.withTraffic(t, func() { // the site is down while the first machine is
		w.awaitResponse(t, "v3 first")
		for _, m := range machines {
			w.first.fails(t, "dona rollout watch web --variant v3 --max-wait 1s", "v2 -> v3")
			m.reboot(t)
			m.awaitVersions(t, "v2", "v3")
		}
		t.Log(w.first.sh(t, "dona rollout watch web --variant v3"))
	})
	for _, m := range machines {
		m.awaitVersions(t, "v3")
		m.cutPower(t)
		m.boot(t)
		m.awaitVersions(t, "v3")
	}
	w.awaitResponse(t, "v3 first")
	w.awaitResponse(t, "v3 second")
}

func (w *website) hostDown(t *testing.T) {
	w.first.sh(t, "systemctl disable --now dona-host")
	w.first.reboot(t)
	w.second.reboot(t)
	w.first.fails(t, "systemctl is-active dona-host", "inactive")
	w.awaitResponse(t, "v3 first")
	w.awaitResponse(t, "v3 second")
	w.withoutLoss(t, func() { w.first.sh(t, "dona setup web") })
	w.first.await(t, " 1 watcher", "dona", "status", "web")
}

func (w *website) oldAndBroken(t *testing.T) {
	w.withoutLoss(t, func() {
		w.first.sh(t, "systemctl enable --now web@v2") // the host stops it before it is ready
		w.first.fails(t, "mkdir /srv/web/broken; systemctl enable --now web@broken", "failed")
		w.first.fails(t, "dona rollout watch web --variant broken", "ROLLED_BACK")
		w.first.awaitVersions(t, "v3")
	})
}

// sshTo defines a shell function that stands in for ssh to 10.0.0.1 and 10.0.0.2.
func sshTo(first, second *machine) string {
	return fmt.Sprintf(`ssh() { case $1 in *.1) dir=%q ;; *.2) dir=%q ;; esac; shift; %q run "$dir" sh -c "$*"; }; `, first.dir, second.dir, first.script)
}

func (w *website) releaseFromCI(t *testing.T) {
	blocks := manualSteps(t, "Release from CI")
	job := local.with("env", "-C", scratch(t), "bash", "-ec")
	version := "version=" + job.run(t, `git init -q; printf %s "$0" >app.py
		echo 'import os; assert os.environ["SECRET"] == "kept" and os.getuid() != 0' >migrate.py
		echo "python3 -m compileall -q ." >build; chmod +x build
		git add .; git -c user.name=CI -c user.email=ci@example.com commit -qm Release; git rev-parse --short=12 HEAD`, application)
	w.withoutLoss(t, func() { t.Log(job.run(t, sshTo(w.first, w.second)+blocks[0])) })
	token := regexp.MustCompile(`donaapi_\w+`).FindString(w.first.sh(t, blocks[1]))
	w.spare.write(t, "/mnt/bundle.pem", w.first.sh(t, "cat /etc/dona/operator/bundle.pem"))
	w.spare.sh(t, version+"export DONA_API_TOKEN="+token+"\n"+blocks[2])
	w.first.sh(t, version+manualSteps(t, "Database migrations")[0])

	// A migration that requires downtime.
	for _, script := range []string{"systemctl disable --now web@v3 web@$version", "cp -r /srv/web/v3 /srv/web/v4; systemctl enable --now web@v4"} {
		w.first.sh(t, version+script)
		w.second.sh(t, version+script)
	}
	t.Log(w.first.sh(t, "dona rollout promote web --all"))
	w.awaitResponse(t, "v4 first")
}

func (w *website) removal(t *testing.T) {
	w.first.sh(t, "dpkg --remove dodona")
	w.first.fails(t, ": </dev/tcp/127.0.0.1/443", "Connection refused")
	w.first.sh(t, guide(t, "Set up the server")[0])
	w.awaitResponse(t, "v4 second")
}
