//go:build linux && systemd

package acceptance

import (
	"flag"
	"os"
	"strings"
	"testing"
	"time"
)

var explore = flag.Duration("explore", 0, "how long TestExplore keeps its machines")

// TestExplore boots empty machines and a CA for manual tests, and logs how to enter them. It
// ends early if you create /mnt/done on the first machine.
//
//	go -C .ci/dist test -v -timeout 0 -tags systemd -run TestExplore ./acceptance -dist DIR -explore 1h
func TestExplore(t *testing.T) {
	if *explore == 0 {
		t.Skip("requires -explore")
	}
	n := newNetwork(t)
	namespace := strings.TrimSpace(local.run(t, "stat", "-Lc", "%i", "/proc/self/ns/pid"))
	machines := []*machine{n.newMachine(t, 1), n.newMachine(t, 2), n.newMachine(t, 3)}
	for _, m := range machines {
		t.Logf(`nsenter --mount --pid --net --target "$(lsns -nro PID %s | head -1)" %s`, namespace, strings.Join(m.runner, " "))
	}
	for end := time.Now().Add(*explore); time.Now().Before(end); time.Sleep(time.Second) {
		for _, m := range machines {
			if _, err := os.Stat(m.dir + "/pid"); err != nil {
				_ = m.process.Wait() // it has shut down
				m.powerOn(t)
			}
		}
		if _, err := os.Stat(machines[0].dir + "/share/done"); err == nil {
			return
		}
	}
}
