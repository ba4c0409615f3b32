//go:build linux && systemd

package acceptance

import (
	"errors"
	"os/exec"
	"strings"
	"testing"
)

// endlessRollouts keeps a canary at its first step until the test promotes it.
const endlessRollouts = "dona apply -f - <<<'{service: web, rollout: {auto: true, steps: [50, 100], step: 1h, standby: 2s}}'"

// A plainSite serves testdata/plain over HTTP, on a machine without a network or an engine.
type plainSite struct{ *machine }

func newPlainSite(t *testing.T, flags string) plainSite {
	s := plainSite{newOfflineMachine(t)}
	local.run(t, "cp", "-r", "testdata/plain", s.dir+"/share/")
	s.sh(t, "dpkg --install dodona_*.deb; mkdir /srv/gate; dona setup web --listen 127.0.0.1:8080 "+flags+" -- ./serve")
	return s
}

func requireApplications(t *testing.T) {
	if !withApplications {
		t.Skip("requires DONA_TEST_APPS=1")
	}
}

// build creates the directory of that name, and runs a script in it.
func (s plainSite) build(t *testing.T, version, change string) {
	s.sh(t, "cp -r plain "+version+"; cd "+version+"; echo "+version+" >version; "+change)
}

// exitCode returns the output and the exit code of a script.
func (m *machine) exitCode(t *testing.T, script string) (out string, code int) {
	t.Helper()
	out, err := m.tryWithin(releaseLimit, "bash", "-ec", script)
	t.Logf("$ %s\n%s", script, out)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return out, exit.ExitCode()
	}
	check(t, err)
	return out, 0
}

// exits requires a script to exit with that code, and to print the given texts.
func (m *machine) exits(t *testing.T, code int, script string, want ...string) string {
	t.Helper()
	out, got := m.exitCode(t, script)
	if got != code {
		t.Fatalf("the exit code is %d, want %d", got, code)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Errorf("the output lacks %q", text)
		}
	}
	return out
}

// prints requires a script to succeed with exactly that output.
func (m *machine) prints(t *testing.T, want, script string) {
	t.Helper()
	if got := m.sh(t, script); got != want {
		t.Errorf("%s:\ngot  %q\nwant %q", script, got, want)
	}
}

func omits(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(out, text) {
			t.Errorf("the output has %q", text)
		}
	}
}

func (m *machine) stable(t *testing.T) string {
	return strings.TrimSpace(m.sh(t, "dona status web --stable"))
}

// shows waits, because the proxy learns of a change a moment after the host.
func (s plainSite) shows(t *testing.T, state string) {
	t.Helper()
	s.await(t, strings.Repeat(state+"\n", 12), "curl", "-fsS", "-w", `\n`, "http://127.0.0.1:8080/state?[1-12]")
}

// interruptRollout leaves a version at the first step of its rollout, as a cancelled job does.
func (s plainSite) interruptRollout(t *testing.T, source string) {
	t.Helper()
	s.exits(t, 0, killAt(" -> ", "dona ship web "+source))
}

// TestShipBriefly is the part of these tests that every run of CI has.
func TestShipBriefly(t *testing.T) {
	s := newPlainSite(t, "--health /up --persist uploads")
	for _, version := range []string{"v1", "v2", "v3"} {
		s.build(t, version, "echo "+version+" >uploads/seed")
	}
	out := s.exits(t, 0, "echo export SHARED=secret-12345 >>/etc/dona/web.env; dona ship web v1", "remove the word export")
	omits(t, out, "secret-12345")
	s.exits(t, 5, `dona exec web -- sh -c 'echo "$1" >uploads/new; exit 5' sh '$HOME; *'`)

	s.sh(t, endlessRollouts)
	s.interruptRollout(t, "v2")
	s.exits(t, 0, "dona ship web v1", "abort the rollout of")
	s.sh(t, `dona status web --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["rollout"]["id"])' >old-rollout; dona status web --stable >v1-name`)
	s.exits(t, 1, "dona rollout promote web --all")
	s.exits(t, 0, "echo SHARED=edited >>/etc/dona/web.env; dona ship web v1", "nothing changed", "the edit of SHARED")
	s.shows(t, "v1 - -")

	// The worker comes last, and exits with code 0, so that no command watches it for 30 s.
	s.exits(t, 0, "dona setup web --persist cache --worker queue=./work", "uploads stays persistent")
	s.await(t, "worker queue runs "+s.stable(t), "dona", "status", "web")
	s.await(t, "start v1\n", "cat", "/srv/web/.persist/uploads/work.log")
	s.exits(t, 0, "dona ship web v3 --before 'cat version >uploads/migrated'"+urgently+` >v3.log 2>&1 &
		trap 'cat v3.log' EXIT
		until grep -q 'start v3' /srv/web/.persist/uploads/work.log && grep -q 'wait for the worker' v3.log; do kill -0 $!; sleep 0.1; done
		kill $(cat /srv/web/.persist/uploads/work.pid)
		wait $!`)
	s.exits(t, 1, "dona ship web --back=$(cat v1-name) --rollout $(cat old-rollout)", "no longer the newest rollout")
	s.shows(t, "v3 - edited")
	s.await(t, "v1\n$HOME; *\nv3\nstart v1\nend v1\nstart v3\n", "dona", "exec", "web", "--", "env", "-C", "uploads", "cat", "seed", "new", "migrated", "work.log")
	s.exits(t, 1, "systemctl stop dona-proxy.socket dona-proxy; dona ship web v3", "through the proxy failed")
}
