//go:build linux && systemd

package acceptance

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A realApplication follows the website guide on a server that also builds it, and logs in to itself.
type realApplication struct {
	*machine
	visitor *website
	isImage bool
}

func newRealApplication(t *testing.T, isImage bool) realApplication {
	requireApplications(t)
	n := newNetwork(t)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: certPool(n.roots)}}
	a := realApplication{n.newMachine(t, 1), &website{client: &http.Client{Timeout: 30 * time.Second, Transport: transport}}, isImage}
	a.installEngine(t)
	local.run(t, "cp", "testdata/import-runtime.sh", a.dir+"/share/")
	return a
}

// setUp types the guide's setup, adapted to the application.
func (a realApplication) setUp(t *testing.T, adapt *strings.Replacer) {
	if !a.isImage {
		a.exits(t, 0, adapt.Replace(guide(t, "Set up the server")[0]))
		return
	}
	a.exits(t, 0, adapt.Replace(guide(t, "Set up the server for images")[0]), "before Docker 28")
	a.sh(t, "echo CONTAINER_ARGS=--cap-drop AUDIT_WRITE >>/etc/dona/web.env") // machine.sh withholds it
}

// pack returns the guide's command for the directory named build. An image uses no registry.
func (a realApplication) pack(t *testing.T, flags string) string {
	if !a.isImage {
		return strings.TrimSpace(guide(t, "Build a directory")[0]) + flags
	}
	a.sh(t, "tar -c Dockerfile build | docker build -qt web:latest -")
	return strings.TrimSpace(guide(t, "Ship an image")[1]) + flags
}

// release requires that no request fails meanwhile.
func (a realApplication) release(t *testing.T, script string, want ...string) (out string) {
	t.Helper()
	a.visitor.withoutLoss(t, func() { out = a.exits(t, 0, script, want...) })
	return out
}

func TestNextDirectory(t *testing.T) { testNext(t, newRealApplication(t, false)) }
func TestNextImage(t *testing.T)     { testNext(t, newRealApplication(t, true)) }

func testNext(t *testing.T, a realApplication) {
	const getImage = `curl -fsS -D- -o /dev/null -H 'Accept: image/webp' 'https://example.com/_next/image?url=%2Fphoto.png&w=828&q=75'`
	row := guideText(t, "Next.js, .* the command `(.*?)` \\| `npm ci && npm run build && (.*?)` \\| `(.*)`")
	local.run(t, "sh", "-ec", `cd "$0"; cp -a .next public Dockerfile "$1"`, realApps+"/gallery", a.dir+"/share/")
	a.sh(t, row[1])
	if a.isImage {
		a.sh(t, "./import-runtime.sh node /usr/bin/node /lib/*-linux-gnu/lib{resolv.so.2,rt.so.1}")
	}
	a.setUp(t, strings.NewReplacer("--health /up", "--health /", "gunicorn --threads 8 -b '127.0.0.1:{port}' app:app", row[0]))
	if !a.isImage { // an image must listen on all addresses of its container
		a.sh(t, "echo "+row[2]+" >>/etc/dona/web.env")
	}
	a.sh(t, guide(t, "Keep uploads and caches")[1])

	a.exits(t, 0, a.pack(t, ""))
	a.exits(t, 0, getImage, "image/webp", "x-nextjs-cache: MISS")
	a.await(t, "x-nextjs-cache: HIT", "sh", "-c", getImage)

	a.sh(t, "echo v2 >build/public/version")
	a.release(t, a.pack(t, ""), "PROMOTED")
	a.await(t, "v2", "curl", "-fsS", "https://example.com/version")
	a.exits(t, 0, getImage, "x-nextjs-cache: HIT")
	omits(t, a.sh(t, "journalctl -u 'web@*'"), "unhandledRejection", "EACCES")
}

// photos is a Django site with uploads, an RQ worker and a cron job.
type photos struct {
	realApplication
	uploads []string
}

func TestApplicationDirectory(t *testing.T) { testPhotos(t, newRealApplication(t, false)) }
func TestApplicationImage(t *testing.T)     { testPhotos(t, newRealApplication(t, true)) }

func testPhotos(t *testing.T, a realApplication) {
	p := &photos{realApplication: a}
	for _, stage := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"first version", p.firstVersion}, {"console", p.console}, {"job in flight", p.jobInFlight}, {"rejected canary", p.rejectedCanary},
		{"secret", p.rotateSecret}, {"rollback", p.rollBack}, {"pruning", p.pruning}, {"reboot", p.rebootAfterPrune}, {"cron", p.cron},
	} {
		if !t.Run(stage.name, stage.run) {
			return
		}
	}
}

func (p *photos) build(t *testing.T, version, change, flags string) string {
	p.sh(t, "rm -rf build; cp -r photos/app build; cd build; echo "+version+" >version; echo "+version+" >uploads/welcome.txt; "+change)
	return p.pack(t, flags)
}

func (p *photos) upload(t *testing.T, name string) {
	p.sh(t, "echo content of "+name+" >"+name+"; curl -fsS -F file=@"+name+" https://example.com/upload")
	p.uploads = append(p.uploads, name)
}

func (p *photos) awaitFile(t *testing.T, name, want string) {
	t.Helper()
	p.await(t, want, "curl", "-fsS", "https://example.com/uploads/"+name)
}

// checkAll requires the site and the worker to have a version and a key, and every upload to exist.
func (p *photos) checkAll(t *testing.T, state string) {
	t.Helper()
	p.await(t, state, "curl", "-fsS", "https://example.com/state")
	name := fmt.Sprint("photo", len(p.uploads))
	p.upload(t, name)
	p.awaitFile(t, name+".done", state)
	p.awaitFile(t, "welcome.txt", "v1")
	for _, name := range p.uploads {
		p.awaitFile(t, name, "content of "+name)
	}
	p.exits(t, 0, "dona status web", "worker queue runs "+p.stable(t))
}

func (p *photos) firstVersion(t *testing.T) {
	local.run(t, "cp", "-r", "testdata/photos", "testdata/photos/Dockerfile", realApps+"/packages", p.dir+"/share/")
	p.sh(t, "dpkg --install --no-triggers packages/cron-daemon-common_*; dpkg --install --no-triggers packages/*.deb")
	p.sh(t, "./prepare; docker compose up -d")
	p.setUp(t, strings.NewReplacer())
	if p.isImage {
		p.sh(t, `./import-runtime.sh python /usr/bin/{python3,gunicorn} /usr/lib/python3.* \
			/usr/lib/python3/dist-packages/{asgiref,async_timeout,click,deprecated,django,gunicorn*,packaging,pkg_resources,pytz,redis*,rq,sqlparse,wrapt} \
			/usr/share/zoneinfo/{*.tab,*.zi,UTC,America}`)
		p.sh(t, strings.Replace(guide(t, "From Compose")[0], "--network", "--cap-drop AUDIT_WRITE --network", 1))
	} else {
		p.sh(t, "echo REDIS_URL=redis://127.0.0.1:6379 >>/etc/dona/web.env")
	}
	p.sh(t, "echo MAIL_KEY="+firstSecret+" >>/etc/dona/web.env\n"+guide(t, "Keep uploads and caches")[0]+guide(t, "Run a queue worker")[0])
	omits(t, p.exits(t, 0, p.build(t, "v1", "", "")), "warning")
	p.checkAll(t, "v1 "+firstSecret)
}

func (p *photos) console(t *testing.T) {
	console := strings.TrimSpace(guide(t, "Run a console or a scheduled job")[0])
	p.prints(t, "True\n", console+" <<<'from app import queue; print(queue.connection.ping())'")
	p.checkExec(t)
	if p.isImage {
		p.prints(t, "1234\n", "dona exec web -- id -u; docker ps -aq --filter name=dona-exec")
	}
}

// jobInFlight has the default rollout. Later stages shorten it.
func (p *photos) jobInFlight(t *testing.T) {
	p.sh(t, "dona exec web -- touch uploads/long.hold")
	p.upload(t, "long")
	p.awaitFile(t, "long.started", "")
	p.release(t, p.build(t, "v2", "", "")+` &
		until dona status web | grep 'worker queue is finishing its job'; do kill -0 $!; sleep 1; done
		dona exec web -- rm uploads/long.hold
		wait $!`, "PROMOTED")
	p.awaitFile(t, "long.done", "v1 ")
	p.checkAll(t, "v2 "+firstSecret)
}

func (p *photos) rejectedCanary(t *testing.T) {
	p.exits(t, 1, p.build(t, "broken", "touch broken", ""), "ROLLED_BACK")
	p.checkAll(t, "v2 "+firstSecret)
	p.prints(t, "v1\nv2\n", "curl -fsS https://example.com/uploads/workers.log")
}

func (p *photos) rotateSecret(t *testing.T) {
	p.sh(t, "dona apply -f - <<<'"+quickRollouts+"'")
	out := p.release(t, strings.Replace(guide(t, "Change a setting")[0], "new-key", secondSecret, 1))
	omits(t, out, "not live")
	p.checkAll(t, "v2 "+secondSecret)
	visible := p.sh(t, "cat /proc/[0-9]*/cmdline || true; journalctl; dona status web --json; grep -r '' /etc/dona/ship /run/dona-*-web* /run/dona-ship")
	omits(t, out+visible, firstSecret, secondSecret)
}

func (p *photos) rollBack(t *testing.T) {
	p.release(t, p.build(t, "v3", "", ""))
	p.checkAll(t, "v3 "+secondSecret)
	p.release(t, guideText(t, "Go back.* \\| `(.*?)`")[0])
	p.checkAll(t, "v2 "+secondSecret)

	// The worker also follows the host without dona ship.
	p.sh(t, "dona apply -f - <<<'"+strings.Replace(quickRollouts, "standby: 2s", "standby: 1h", 1)+"'")
	stable := p.stable(t)
	p.release(t, p.build(t, "v4", "", ""))
	p.sh(t, "dona rollout rollback web")
	p.await(t, "worker queue runs "+stable, "dona", "status", "web")
	p.checkAll(t, "v2 "+secondSecret)
	p.sh(t, "dona apply -f - <<<'"+quickRollouts+"'")
}

func (p *photos) pruning(t *testing.T) {
	first := p.stable(t)
	for _, version := range []string{"v5", "v6", "v7", "v8", "v9"} {
		p.release(t, p.build(t, version, "", "")+" --no-fallback")
		p.checkAll(t, version+" "+secondSecret)
	}
	p.fails(t, "ls /srv/web/"+first, "No such")
}

func (p *photos) rebootAfterPrune(t *testing.T) {
	p.exits(t, 0, "docker image prune -af; systemctl restart dona-worker-web@queue")
	p.await(t, "worker queue runs", "dona", "status", "web")
	p.checkAll(t, "v9 "+secondSecret)
	p.reboot(t)
	p.checkAll(t, "v9 "+secondSecret)
}

func (p *photos) cron(t *testing.T) {
	p.sh(t, strings.Replace(guide(t, "Run a console or a scheduled job")[1], "*/10", "*", 1)+"systemctl enable --now cron")
	p.awaitWithin(t, 3*time.Minute, "v9 "+secondSecret, "curl", "-fsS", "https://example.com/uploads/cleaned")
}
