//go:build linux && systemd

package acceptance

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"
)

// shopApplication does for a directory what testdata/shop/app/serve does in the image.
const shopApplication = `import os, subprocess

assert not os.path.exists("crash"), "cannot log in with " + os.environ["MAIL_KEY"]

def app(environ, start_response):
    name = environ["PATH_INFO"][1:] or "index.html"
    start_response("200 OK" if os.path.isfile(name) else "404 Not Found", [("Content-Type", "text/html")])
    if name == "cgi-bin/state":
        return [subprocess.check_output("./state", cwd="cgi-bin").split(b"\r\n")[-1]]
    return [open(name, "rb").read()] if os.path.isfile(name) else []
`

const (
	registry  = "registry.example.com:5000"
	shopImage = registry + "/web:latest"

	firstSecret  = "first-mail-secret"
	secondSecret = "second-mail-secret"

	urgently      = " --skip-checks test"
	quickRollouts = "{service: web, rollout: {auto: true, steps: [50, 100], step: 2s, min_requests: 5, standby: 2s}}"
)

// A shop is a site with a database in Compose. Its server also builds it, and logs in to itself.
type shop struct {
	*machine
	visitor *website
	added   *machine
	isImage bool
	source  string // the arguments of dona ship for the latest build

	// What the site must show.
	version, secret string
	migrations      int

	names map[string]string // of the versions that have served
}

type shopStage struct {
	name string
	run  func(*shop, *testing.T)
}

func TestShipImage(t *testing.T) {
	s := &shop{isImage: true, source: "--image " + shopImage}
	s.test(t, []shopStage{
		{"bad images", (*shop).badImages}, {"lifetime", (*shop).containerLifetime}, {"slow start", (*shop).slowStart},
		{"uncaught error", (*shop).uncaughtError}, {"workflow and worker", (*shop).workflow}, {"own command", (*shop).ownCommand},
	})
}

func TestShipDirectory(t *testing.T) {
	s := &shop{source: "/mnt/build"}
	s.test(t, []shopStage{
		{"bad archives", (*shop).badArchives}, {"names", (*shop).reusedNames}, {"lifted quarantine", (*shop).liftedQuarantine},
		{"service file", (*shop).serviceFile}, {"no start", (*shop).noStart}, {"browser", (*shop).brokenBrowser},
	})
}

func (s *shop) test(t *testing.T, own []shopStage) {
	requireApplications(t)
	n := newNetwork(t)
	s.machine, s.added, s.names = n.newMachine(t, 1), n.newMachine(t, 2), map[string]string{}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: certPool(n.roots)}}
	s.visitor = &website{client: &http.Client{Timeout: 30 * time.Second, Transport: transport}}
	stages := []shopStage{
		{"first version", (*shop).firstVersion}, {"good and broken", (*shop).goodAndBroken}, {"secret", (*shop).changeSecret},
		{"migration", (*shop).migrate}, {"back", (*shop).goBack}, {"reboot", (*shop).rebootWithoutRegistry},
		{"kills", (*shop).kills}, {"cut connection", (*shop).cutConnection}, {"two at once", (*shop).twoAtOnce},
	}
	stages = append(stages, own...)
	stages = append(stages, shopStage{"pruning", (*shop).pruning}, shopStage{"added machine", (*shop).addMachine})
	for _, stage := range stages {
		if !t.Run(stage.name, func(t *testing.T) { stage.run(s, t) }) {
			return
		}
	}
}

func (m *machine) installEngine(t *testing.T) {
	local.run(t, "cp", "-r", engineFiles, "testdata/engine.sh", "testdata/shop/.", m.dir+"/share/")
	m.sh(t, "./engine.sh")
}

// build changes a copy of the application with a script. Of an image, only the registry keeps a copy.
func (s *shop) build(t *testing.T, version, change string) {
	s.sh(t, "rm -rf build; cp -r app build; cd build; echo "+version+" >version; "+change)
	if s.isImage {
		s.sh(t, fmt.Sprintf("tar -c Dockerfile build | docker build -qt %s -; docker push -q %[1]s; docker rmi --no-prune %[1]s", shopImage))
	}
}

func (s *shop) command(flags string) string { return "dona ship web " + s.source + flags }

// typed returns a block of the guide with this site's source, registry and secret.
func (s *shop) typed(t *testing.T, heading string, block int) string {
	return strings.NewReplacer("./build", s.source, "registry.example.com", registry, "new-key", secondSecret).Replace(guide(t, heading)[block])
}

func (s *shop) typedRelease(t *testing.T) string {
	if s.isImage {
		return s.typed(t, "Ship an image", 0)
	}
	return s.typed(t, "Build a directory", 0)
}

// release requires a script to make a version serve, without a failed request or a printed secret.
func (s *shop) release(t *testing.T, version, script string) (out string) {
	t.Helper()
	s.visitor.withoutLoss(t, func() {
		var err error
		out, err = s.tryWithin(releaseLimit, "bash", "-ec", script)
		t.Log(out)
		check(t, err)
	})
	if strings.Contains(out, s.secret) {
		t.Error("the output has the secret")
	}
	s.version, s.names[version] = version, s.stable(t)
	s.checkSite(t)
	return out
}

// rejected requires a script to fail, and to leave the site as it is.
func (s *shop) rejected(t *testing.T, script string, want ...string) {
	t.Helper()
	s.visitor.withoutLoss(t, func() { s.fails(t, script, want...) })
	if stable := s.stable(t); stable != s.names[s.version] {
		t.Errorf("%s has become the stable version", stable)
	}
	s.checkSite(t)
}

func (s *shop) checkSite(t *testing.T) {
	t.Helper()
	want := fmt.Sprintf("%s %s %d\n", s.version, s.secret, s.migrations)
	s.await(t, strings.Repeat(want, 3), "curl", "-fsS", "-w", `\n`, "https://example.com/cgi-bin/state?[1-3]")
}

func (s *shop) firstVersion(t *testing.T) {
	s.installEngine(t)
	s.write(t, "/mnt/app/app.py", shopApplication)
	s.sh(t, "./prepare")
	if s.isImage {
		t.Log(s.sh(t, s.typed(t, "Set up the server for images", 0)))
		s.sh(t, strings.Replace(s.typed(t, "From Compose", 0), "--network", "--cap-drop AUDIT_WRITE --network", 1))
	} else {
		t.Log(s.sh(t, s.typed(t, "Set up the server", 0)))
		s.sh(t, "docker compose up -d; echo REDIS_URL=redis://127.0.0.1:6379 >>/etc/dona/web.env")
	}
	s.sh(t, "echo MAIL_KEY="+firstSecret+" >>/etc/dona/web.env; mkdir /srv/web/mine; touch /srv/web/mine/file /etc/dona/web@mine.env")
	s.build(t, "v0", "touch crash")
	s.fails(t, s.typedRelease(t), "cannot log in with [MAIL_KEY]", "crashed at startup")

	s.build(t, "v1", "")
	t.Log(s.sh(t, "umask 077; "+s.typedRelease(t)))
	s.version, s.secret, s.names["v1"] = "v1", firstSecret, s.stable(t)
	if got := s.visitor.get("https://example.com/up"); got != "ok\n" {
		t.Errorf("immediately after the command, got %q", got)
	}
	s.checkSite(t)
	s.awaitVersions(t, s.names["v1"])
}

// goodAndBroken has the default rollouts. Later stages shorten them.
func (s *shop) goodAndBroken(t *testing.T) {
	s.build(t, "v2", "")
	s.release(t, "v2", s.typedRelease(t))
	name := s.names["v2"]
	var last struct{ Variant, Result string }
	for line := range strings.Lines(s.release(t, "v2", s.command(" --json 2>/dev/null"))) {
		check(t, json.Unmarshal([]byte(line), &last))
	}
	if last.Variant != name || last.Result != "serving" {
		t.Errorf("the repeated command for %s returned %+v", name, last)
	}

	s.build(t, "broken", "rm cart.html")
	s.rejected(t, s.typedRelease(t), "ROLLED_BACK", "/cart.html")
	s.rejected(t, s.typedRelease(t), "was rejected before", "/cart.html")
	s.sh(t, "systemctl restart web@"+name)
	s.checkSite(t)
	s.build(t, "crashing", "touch crash")
	s.rejected(t, s.typedRelease(t), "ROLLED_BACK", "cannot log in with [MAIL_KEY]")
}

func (s *shop) changeSecret(t *testing.T) {
	const awkward = "line \"one\" $HOME %i \\n `id`\nsecondline==\n é "
	s.sh(t, "dona apply -f - <<<'"+quickRollouts+"'")
	s.secret = secondSecret
	s.release(t, s.version, s.typed(t, "Change a setting", 0))
	s.write(t, "/mnt/more.env", "\ufeff# a key\r\nexport PEM = '"+awkward+"'\r\n")
	s.release(t, s.version, "dona ship web --env-file more.env"+urgently)

	name := s.stable(t)
	environment := "cat /proc/$(systemctl show --value -p MainPID web@" + name + ")/environ"
	if s.isImage {
		environment = "docker exec dona_web_" + name + " cat /proc/1/environ"
	}
	got := s.sh(t, environment)
	if !strings.Contains(got, "PEM="+awkward+"\x00") {
		t.Errorf("the value has changed in %q", got)
	}
	if s.isImage && (strings.Contains(got, "DONA_") || !strings.Contains(got, "FORWARDED_ALLOW_IPS=172.18.0.1")) {
		t.Errorf("want the gateway and none of Dodona's variables in %q", got)
	}
	s.checkSecrecy(t, secondSecret, "secondline")
}

func (s *shop) checkSecrecy(t *testing.T, secrets ...string) {
	visible := s.sh(t, "cat /proc/[0-9]*/cmdline || true; journalctl; dona status web --json; grep -r '' /etc/dona/ship; ls -R /srv/web")
	for _, secret := range secrets {
		if strings.Contains(visible, secret) {
			t.Errorf("an argument, a name or a log has %q", secret)
		}
	}
}

func (s *shop) migrate(t *testing.T) {
	s.build(t, "v3", "")
	s.rejected(t, s.command(` --before 'x=local; echo "${x} 100%i $MAIL_KEY"; exit 3'`), "| local 100%i [MAIL_KEY]\n", "exited 3", "was not started")
	s.migrations++
	for range 2 {
		s.release(t, "v3", strings.Replace(s.typed(t, "Database migrations", 0), "--before", "--no-fallback --before", 1))
		running := s.sh(t, "systemctl list-units --plain --no-legend 'web@*'")
		if strings.Count(running, "\n") != 1 {
			t.Errorf("after --no-fallback:\n%s", running)
		}
	}
	s.checkSecrecy(t, secondSecret)
}

func (s *shop) goBack(t *testing.T) {
	for range 2 {
		s.release(t, "v2", guideText(t, "Go back.* \\| `(.*?)`")[0])
	}
	s.rejected(t, "dona ship web --back=typo", "/srv/web/typo does not exist")
	if s.isImage {
		s.sh(t, "docker rmi dona/web:"+s.names["v1"]+"; ! docker inspect $(grep -om1 'sha256:[0-9a-f]*' /srv/web/"+s.names["v1"]+"/*)")
	}
	s.secret = firstSecret
	s.release(t, "v1", "dona ship web --back="+s.names["v1"])
}

func (s *shop) rebootWithoutRegistry(t *testing.T) {
	s.build(t, "fix", "")
	s.release(t, "fix", s.typed(t, "Ship an urgent fix", 0))
	s.build(t, "unreleased", "")
	if s.isImage {
		s.sh(t, "docker pull "+shopImage)
	}
	s.sh(t, "systemctl disable --now docker-registry")
	s.reboot(t)
	s.checkSite(t)
	s.cutPower(t)
	s.boot(t)
	s.checkSite(t)
	s.sh(t, "systemctl enable --now docker-registry")
	s.await(t, "{}", "curl", "-fsS", "http://"+registry+"/v2/")
	s.await(t, " 1 watcher", "dona", "status", "web")
}

func (s *shop) pruning(t *testing.T) {
	s.build(t, "oldest", "")
	s.release(t, "oldest", "echo OWN=1 | "+s.command(urgently+" --env-file - --variant oldest"))
	parts := []string{"ls /srv/web/oldest", "ls /etc/dona/web@oldest.env"}
	if s.isImage {
		parts = append(parts, "docker image inspect "+s.sh(t, "docker images -q dona/web:oldest"))
	}
	for i := range 5 {
		s.sh(t, strings.Join(parts, "; "))
		s.build(t, fmt.Sprint("newer", i), "")
		s.release(t, fmt.Sprint("newer", i), s.command(urgently+" --no-fallback"))
	}
	for _, part := range parts {
		s.fails(t, part, "No such")
	}
	s.sh(t, "ls /srv/web/mine/file /etc/dona/web@mine.env; docker image inspect busybox")
	versions := strings.Fields(s.sh(t, "ls -A /srv/web | grep -vx mine"))
	if len(versions) != 7 {
		t.Errorf("want five promoted versions, a rejected and an undecided one, got %q", versions)
	}
	if !s.isImage {
		return
	}
	if tags := s.sh(t, "docker images dona/web --format {{.Tag}} | sort"); tags != strings.Join(versions, "\n")+"\n" {
		t.Errorf("the versions are %q, and the tags:\n%s", versions, tags)
	}
	s.checkContainers(t, s.stable(t))
}

func (s *shop) addMachine(t *testing.T) {
	blocks := guide(t, "Add a machine")
	if s.isImage {
		s.added.installEngine(t)
		blocks[1] = regexp.MustCompile(` -- .*`).ReplaceAllString(blocks[1], "")
	}
	invitation := regexp.MustCompile(`donajoin_\S+`).FindString(s.sh(t, blocks[0]))
	s.added.sh(t, strings.Replace(blocks[1], "INVITATION", invitation, 1)+"echo CONTAINER_ARGS=--cap-drop=AUDIT_WRITE >>/etc/dona/web.env")
	s.await(t, " 1 watcher", "dona", "status", "web")
	send := func() string { // the registry is on the first machine's loopback
		pack, ship := "tar -cf sent.tar -C build .", "dona ship web - <sent.tar"
		if s.isImage {
			pack, ship = "docker pull "+shopImage+"; docker save -o sent.tar "+shopImage, "docker load -i sent.tar; "+s.command(" --pull=false")
		}
		s.sh(t, pack)
		local.run(t, "cp", s.dir+"/share/sent.tar", s.added.dir+"/share/")
		return ship
	}
	current := s.stable(t)
	s.visitor.withoutLoss(t, func() {
		ship := send()
		s.added.fails(t, ship, "requires --variant")
		t.Log(s.added.sh(t, "echo KEPT=yes >own.env; "+ship+" --env-file own.env --variant "+current))
		s.build(t, "both", "")
		if s.isImage {
			s.added.sh(t, send()+" --variant both")
			t.Log(s.sh(t, s.command(" --variant both --no-fallback")))
		} else {
			loop := strings.Replace(guide(t, "Several machines")[0], `"$version"`, "both $(test $machine = 10.0.0.2 || echo --no-fallback)", 1)
			t.Log(local.run(t, "env", "-C", s.dir+"/share", "bash", "-ec", sshTo(s.machine, s.added)+loop))
		}
		s.added.sh(t, "grep KEPT /etc/dona/web@both.env")
		s.added.awaitVersions(t, "both")
		s.added.fails(t, "dona ship web --back="+current, "first run this command on 10.0.0.1")
		s.sh(t, "dona ship web --back="+current)
		s.added.sh(t, "dona ship web --back="+current)
	})
	if s.isImage {
		s.added.checkPublished(t, current, "10.0.0.2")
	}
}
