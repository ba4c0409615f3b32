//go:build compat

package compat

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/systest"
)

func TestReleasedProgramsNeverBroadenLongLists(t *testing.T) {
	eachReleaseIf(t, before030, testReleasedProgramsNeverBroadenLongLists)
}

func testReleasedProgramsNeverBroadenLongLists(t *testing.T, released version) {
	d := newDeployment(t, released, "redis://"+redistest.Start(t, redistest.Safe...).Addr)
	d.cli = current
	d.startHost(current)
	d.enroll("--service checkout", "checkout")
	releasedSDK, currentSDK := d.startApp(released, "old-cache", stable, canary), d.startApp(current, "new-cache")
	d.dona("rollout weights checkout v1=100")
	var ids strings.Builder
	for i := range 100_000 {
		if i < 500 { // a quarter of the app's units
			fmt.Fprintf(&ids, "user-%d\n", i)
		} else {
			fmt.Fprintf(&ids, "%08x-aaaa-4bbb-8ccc-%012x\n", i, i)
		}
	}
	path := d.Write("ids.txt", ids.String())
	// On a loaded machine, any write to a service with so long a list can outlast the host's time limit.
	write := func(command string, args ...string) {
		t.Helper()
		repeated := false
		systest.Settle(t, func() error {
			_, err := d.Run(current.program("dona"), append(strings.Fields("--json --timeout 1m "+command), args...)...)
			notFound := err != nil && strings.Contains(err.Error(), `"NOT_FOUND"`)
			if repeated && notFound && strings.HasPrefix(command, "flag delete") {
				return nil // the earlier attempt was applied
			}
			repeated = true
			return err
		})
	}

	// A released SDK skips a flag that has a long list or depends on one, even under "not".
	write("flag set checkout list --match", "@unit in_file "+path+" -> v2")
	releasedSDK.awaitSplit(0)
	currentSDK.awaitSplit(25)
	write("flag delete checkout list")
	write("segment set checkout banned --match", "@unit in_file "+path)
	write("flag set checkout allowed --match", "not segment(banned) -> v2")
	releasedSDK.awaitSplit(0)
	currentSDK.awaitSplit(75)

	// It follows the rest of the snapshot, also if that is the first one it receives.
	write("rollout weights checkout v1=50 v2=50")
	write("flag set checkout swiss --match", "country in CH -> v2")
	for _, app := range []*app{releasedSDK, d.startApp(released, "empty-cache")} {
		if got := app.awaitSplit(50); got.Swiss != canary {
			t.Errorf("a Swiss request goes to %s", got.Swiss)
		}
	}

	// A released CLI rejects in_file instead of storing the path.
	_, err := d.Run(released.program("dona"), "flag", "set", "checkout", "other", "--match", "user in_file ids.txt -> v2")
	if err == nil || !strings.Contains(err.Error(), "exit status 2") {
		t.Errorf("in_file with the released CLI: %v", err)
	}
}
