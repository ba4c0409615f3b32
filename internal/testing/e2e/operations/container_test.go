//go:build linux

package operations

import (
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// TestHostInContainer runs the host as PID 1 of new namespaces with a read-only root and
// a plugin volume laid out as Kubernetes does.
func TestHostInContainer(t *testing.T) {
	const unshare = "unshare --map-root-user --pid --mount-proc --kill-child "
	s := newSandbox(t, "unshare", "mount")
	if out, err := s.Command(unshare + "true").CombinedOutput(); err != nil {
		t.Skipf("user namespaces are unavailable: %s", out)
	}
	s.Sh(`mkdir -m 700 data plugins plugins/..data
printf '#!/bin/sh\n' >check; chmod 755 check
dona plugin install check --exec check --plugin-dir plugins
dona plugin lock --plugin-dir plugins
mv plugins/plugins.lock plugins/..data; ln -s ..data/plugins.lock plugins; chmod 777 plugins`)
	s.Write("entrypoint", `mount -t tmpfs shm /dev/shm
mount --bind data data
mount --rbind "$PWD" "$PWD"; cd "$PWD"
for path in "$PWD" /; do mount -o remount,bind,ro "$path"; done
dona plugin verify --plugin-dir plugins
for i in 1 2 3; do (until [ -e stop ]; do sleep 0.1; done &); done
export DONA_SERVICE_HOST=127.0.0.1 DONA_LOGLEVEL=debug
exec dona-host --dev --data-dir data --plugin-dir plugins
`)
	container := s.Background("container", unshare+"bash -e entrypoint")
	container.WaitForOutput("serving")
	s.Sh(`dona policy set web --probe exec --probe-config '{"command":"check"}'`)
	if log := container.Output(); !strings.Contains(log, "DONA_LOGLEVEL") || strings.Contains(log, "DONA_SERVICE_HOST") {
		t.Errorf("want a warning about DONA_LOGLEVEL only:\n%s", log)
	}
	children := func(pid int) []string { // includes zombies
		return strings.Fields(s.Sh(`grep -ls '^PPid:.%d$' /proc/[0-9]*/status | cut -d/ -f3`, pid))
	}
	first, err := strconv.Atoi(children(container.PID())[0])
	s.Must(err)
	if got := children(first); len(got) != 4 {
		t.Fatalf("PID 1 has the children %v, want the host and three orphans", got)
	}
	s.Write("stop", "")
	systest.Until(s, "the orphans to be reaped", func() bool { return len(children(first)) == 1 })
	s.Must(syscall.Kill(first, syscall.SIGHUP))
	container.WaitForOutput("plugin settings reloaded")
	s.Must(syscall.Kill(first, syscall.SIGINT))
	container.ExpectExit(130)
	container.WaitForOutput("stopped")
}
