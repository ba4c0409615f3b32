//go:build linux && systemd

package acceptance

import (
	"strings"
	"testing"
)

// TestShipLimits has the scripts that depend on the meaning of an exit code, or on data that outlasts a
// change of the setup. Each case has its own machine, and no health path.
func TestShipLimits(t *testing.T) {
	for _, c := range []struct {
		name, flags string
		run         func(plainSite, *testing.T)
	}{
		{"second path", "--persist storage/db", plainSite.secondPath},
		{"time limit", "", plainSite.timeLimit},
		{"maintenance", "", plainSite.maintenance},
		{"slow worker", "--persist uploads", plainSite.slowWorker},
		{"previous secret", "--persist uploads", plainSite.previousSecret},
		{"manager environment", "", plainSite.managerEnvironment},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newPlainSite(t, c.flags)
			s.build(t, "v1", "")
			s.exits(t, 0, "dona ship web v1; "+endlessRollouts)
			c.run(s, t)
		})
	}
}

func TestShipLimitsOfAFirstVersion(t *testing.T) {
	s := newPlainSite(t, "")
	s.build(t, "v1", "")
	omits(t, s.exits(t, 1, "touch /srv/gate/closed; dona ship web v1", "status 503", "the application's own response"), "is serving")
	s.exits(t, 0, "rm /srv/gate/closed; dona ship web v1")
}

func (s plainSite) secondPath(t *testing.T) {
	const rows = "dona exec web -- cat storage/db/rows"
	s.sh(t, "dona exec web -- sh -c 'echo four >storage/db/rows'")
	out := s.exits(t, 0, "dona setup web --persist .next/cache")
	if first, _, _ := strings.Cut(out, "\n"); !strings.Contains(first, "--unpersist storage/db") {
		t.Errorf("the first line is %q", first)
	}
	s.build(t, "v2", "mkdir -p storage/db; touch storage/db/rows")
	omits(t, s.exits(t, 0, "dona ship web v2"+urgently, "give it a mount of its own"), "warning")
	s.prints(t, "four\n", rows)

	out = s.exits(t, 1, "dona setup web --persist storage", "nothing was changed", "--unpersist storage/db")
	_, move, _ := strings.Cut(out, "this moves it: ")
	s.exits(t, 0, move+"dona setup web --persist storage --unpersist storage/db; dona ship web v2"+urgently)
	s.prints(t, "four\n", rows+"; dona exec web -- touch storage/new storage/db/new")

	s.exits(t, 0, "dona setup web --unpersist storage; dona ship web v2"+urgently, "does not get the data of storage")
	s.prints(t, "four\n", "cat /srv/web/.persist/storage/db/rows")
}

// timeLimit requires every exit 10 to leave a release that continues.
func (s plainSite) timeLimit(t *testing.T) {
	for version, flags := range map[string]string{"migrated": "--before 'sleep 8' --max-wait 5s", "hurried": "--max-wait 1ns"} {
		s.build(t, version, "")
		s.exits(t, 10, "dona ship web "+version+" --variant "+version+" "+flags)
		s.await(t, " -> "+version, "dona", "rollout", "status", "web")
		s.await(t, "", "dona", "rollout", "promote", "web", "--all")
		s.shows(t, version+" - -")
	}

	s.build(t, "urgent", "")
	s.exits(t, 0, "dona ship web urgent --before 'sleep 25' --max-wait 20s"+urgently)
	s.exits(t, 10, "touch /srv/gate/v1; dona ship web v1 --max-wait 1s")
	s.exits(t, 0, "rm /srv/gate/v1; dona ship web v1"+urgently)

	// timeout limits the whole command.
	s.sh(t, "mkfifo silent")
	s.exits(t, 124, "timeout 2 dona ship web - <>silent")
	s.exits(t, 124, "timeout 2 dona ship web --env-file - <>silent")
	s.shows(t, "v1 - -")
}

func (s plainSite) maintenance(t *testing.T) {
	s.sh(t, "dona apply -f - <<<'{service: web, rollout: {auto: true, rehearse: false, explore: none}}'")
	s.build(t, "v2", "")
	s.exits(t, 0, "touch /srv/gate/closed; dona ship web v2"+urgently, "warning", "status 503")
	s.exits(t, 0, "dona ship web v2", "closed for maintenance")
	s.sh(t, "rm /srv/gate/closed; curl -fsS http://127.0.0.1:8080/")
	s.await(t, "0 of 1 requests failed", "dona", "status", "web")
	omits(t, s.exits(t, 0, "dona status web"), "almost all requests fail")

	s.build(t, "v3", "")
	s.exits(t, 0, "systemctl stop dona-proxy.socket dona-proxy; dona ship web v3"+urgently, "warning", "connection refused")
	s.exits(t, 1, "dona ship web v3", "connection refused")
}

func (s plainSite) slowWorker(t *testing.T) {
	s.sh(t, "dona setup web --worker queue=./work")
	s.build(t, "broken", "touch loading idle")
	s.exits(t, 1, "dona ship web broken"+urgently, "the worker queue", "cannot work with")
	s.build(t, "v2", "touch loading")
	omits(t, s.exits(t, 0, "dona ship web v2 --max-wait 25s"+urgently, "--max-wait has ended the watch"), "warning")
	omits(t, s.exits(t, 0, "dona ship web v2", "nothing changed"), "warning")
}

func (s plainSite) previousSecret(t *testing.T) {
	s.exits(t, 0, "echo QUEUE_URL=redis://:first-secret@127.0.0.1/0 | dona ship web --env-file -"+urgently+"; dona setup web --worker queue=./work")
	s.await(t, "first-secret", "journalctl", "-u", "dona-worker-web@queue")
	s.build(t, "broken", "touch idle")
	s.sh(t, "sed -i s/first-secret/edited-secret/ /etc/dona/web@*.env") // no file has the logged value, as after pruning
	out := s.exits(t, 1, "echo QUEUE_URL=redis://:second-secret@127.0.0.1/0 | dona ship web broken --env-file -"+urgently, "connecting to [QUEUE_URL]")
	omits(t, out, "-secret")
}

func (s plainSite) managerEnvironment(t *testing.T) {
	for _, value := range []string{"a b", `it's "é" \ $HOME`, "two\nlines\tand a tab", ""} {
		s.run(t, "systemctl", "set-environment", "FOO="+value)
		s.prints(t, value+"\n", "dona exec web -- printenv FOO")
	}
}
