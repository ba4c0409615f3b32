//go:build linux && systemd

package acceptance

import (
	"fmt"
	"strings"
	"testing"
)

// killAt returns a script that kills a command when it prints some text, and fails if it never does.
func killAt(text, command string) string {
	return fmt.Sprintf(`rm -f output; mkfifo output
		%s >output 2>&1 &
		exec 3<output
		grep -qF %q <&3
		kill -KILL $! || echo 'it finished before the signal'
		wait
		`, command, text)
}

func (s *shop) kills(t *testing.T) {
	fetch := "dona: copy"
	if s.isImage {
		fetch = "dona: get the image"
	}
	command := s.command(" --before ./migrate --no-fallback" + urgently)
	steps := []string{fetch, "dona: check", "dona: install", "dona: run", "migrating", "dona: start", "PROMOTED", "dona: stop", "dona: delete"}
	for i, step := range steps {
		version := fmt.Sprint("killed", i)
		s.build(t, version, "")
		s.migrations++
		s.release(t, version, killAt(step, command)+command)
		s.awaitVersions(t, s.stable(t))
	}
}

func (s *shop) cutConnection(t *testing.T) {
	command := "ssh root@example.com " + s.command(" --before ./migrate")
	s.build(t, "cut", "")
	s.migrations++
	s.release(t, "cut", killAt("migrating", command)+killAt(" -> ", command)+command)
	if s.isImage {
		return
	}
	// An upload that has stalled does not block its repetition, and leaves nothing when it is cut.
	s.build(t, "stalled", "")
	s.release(t, "stalled", `mkfifo upload; exec 4<>upload
		tar -cC build . | head -c 3000 >&4
		ssh root@example.com dona ship web - <upload >/dev/null 2>&1 &
		until ls -d /srv/web/.dona-ship-* 2>/dev/null; do sleep 0.1; done
		tar -cC build . | ssh root@example.com dona ship web -`+urgently+`
		kill -KILL $!`)
	s.await(t, "", "sh", "-c", "! ls -d /srv/web/.dona-ship-*")
}

func (s *shop) twoAtOnce(t *testing.T) {
	s.build(t, "twice", "")
	s.migrations++
	command := s.command(" --before ./migrate")
	const reloads = "for _ in $(seq 10); do systemctl daemon-reload; sleep 1; done & " // as other sites' releases do
	s.release(t, "twice", reloads+command+" & "+command+"; wait $!")

	// The earlier version never becomes healthy, so it cannot finish first.
	s.build(t, "later", "")
	out := s.release(t, "later", `: >earlier.log
		echo 'RUN_ARGS=--health /missing' | dona ship web --env-file - >earlier.log 2>&1 &
		until grep -q 'dona: check' earlier.log; do sleep 0.1; done
		`+s.command("")+`
		wait $! || echo "the earlier one exits $?"
		cat earlier.log`)
	if !strings.Contains(out, "the earlier one exits 7") {
		t.Error("the earlier release was not superseded")
	}
}

// unchangedBy requires that do neither installs a version nor starts a rollout.
func (s *shop) unchangedBy(t *testing.T, do func()) {
	const state = "ls -A /srv /srv/web /etc/dona; dona rollout list web | cut -d' ' -f1"
	before := s.sh(t, state)
	do()
	if after := s.sh(t, state); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

func (s *shop) badArchives(t *testing.T) {
	s.unchangedBy(t, func() {
		for archive, want := range map[string]string{
			"tar -cC build . | head -c 2048":                "truncated",
			"tar -czC build . | head -c -4":                 "truncated",
			"tar -cPC build --transform s,^,../../../, up":  "leaves the directory",
			"ln -s /etc/dona settings; tar -c app settings": "can leave the directory",
			"true": "it is empty",
		} {
			s.rejected(t, archive+" | dona ship web -", want)
		}
		s.rejected(t, "dona ship web --image "+shopImage, "--engine docker")
		s.rejected(t, `truncate -s 100M build/large
			unshare --mount sh -c 'mount -t tmpfs -o size=80m small /srv/web; dona ship web build'`, "the disk of /srv/web is full")
		s.rejected(t, `rm build/large
			unshare --mount sh -c 'mount -t tmpfs -o nr_inodes=6 small /srv/web; dona ship web build'`, "the disk of /srv/web is full")
	})
}

func (s *shop) reusedNames(t *testing.T) {
	s.build(t, "named", "")
	s.release(t, "named", s.command(urgently+" --variant named"))
	s.fails(t, "runuser -u web touch /srv/web/named/version || runuser -u nobody ls /srv/web/named", "Permission denied")

	reverted := s.names["later"]
	s.build(t, "later", "")
	s.rejected(t, s.command(" --variant named"), "already exists with other content")
	s.rejected(t, s.command(" --variant mine"), "did not install it")
	s.release(t, "later", s.command(""))
	if got := s.stable(t); got != reverted+"-2" {
		t.Errorf("the revert to %s is named %s", reverted, got)
	}
	s.build(t, "named", "")
	s.rejected(t, s.command(" --variant named"), "--back=named")
}

func (s *shop) serviceFile(t *testing.T) {
	const ship = "tar -cC build . | ssh root@example.com dona ship web - -f dona.yaml"
	s.unchangedBy(t, func() {
		s.build(t, "typo", "echo '{service: web, rolout: {}}' >dona.yaml")
		s.rejected(t, ship, "rolout", "nothing was changed")
		s.build(t, "other", "echo '{service: blog}' >dona.yaml")
		s.rejected(t, ship, "may configure only web")
	})
	s.build(t, "undeclared", "rm cart.html")
	s.rejected(t, s.command(""), "/cart.html")
	s.build(t, "declared", `rm cart.html; echo '{service: web, rollout: {accept: ["not-found:GET /cart.html"]}}' >dona.yaml`)
	s.release(t, "declared", ship)

	// Only a service that exists accepts this file.
	s.sh(t, guide(t, "Add another site")[0]+"sed s/web/blog/ build/dona.yaml | dona ship blog build -f -")
	s.await(t, "/cart.html", "dona", "export", "blog")
}

// liftedQuarantine repeats a release after a mistake in the shared settings has been corrected.
func (s *shop) liftedQuarantine(t *testing.T) {
	command := s.command(" --variant lifted")
	s.build(t, "lifted", `echo 'os.environ["REQUIRED"]' >>app.py`)
	s.rejected(t, command, "KeyError: 'REQUIRED'")
	s.rejected(t, "echo REQUIRED=1 >>/etc/dona/web.env; "+command, "dona rollout lift web lifted")
	s.release(t, "lifted", "dona rollout lift web lifted; "+command)
}

// noStart covers the versions on which the host gives no verdict by itself.
func (s *shop) noStart(t *testing.T) {
	s.rejected(t, "echo RUN_ARGS=--mistyped | dona ship web --env-file -", "unknown flag: --mistyped", "did not start")
	s.rejected(t, "echo RUN_ARGS=--health=/absent | dona ship web --env-file - --max-wait 10s", "no result within 10s")
}

// brokenBrowser installs a program that exists and does not start, like the wrapper of a snap.
func (s *shop) brokenBrowser(t *testing.T) {
	s.fails(t, "ln -s /bin/false /usr/local/bin/chromium-headless-shell; dona setup web --browser", "does not start", "on Ubuntu")
	s.await(t, "--explore sitemap", "systemctl", "cat", "web@.service")
}
