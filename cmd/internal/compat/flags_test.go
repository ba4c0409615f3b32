//go:build compat

package compat

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Each of these flags would send traffic to the canary if a client ignored its new fields.
func TestReleasedProgramsNeverBroadenExtendedFlags(t *testing.T) {
	eachRelease(t, testReleasedProgramsNeverBroadenExtendedFlags)
}

func testReleasedProgramsNeverBroadenExtendedFlags(t *testing.T, released version) {
	d := newDeployment(t, released, "redis://"+redistest.Start(t, redistest.Safe...).Addr)
	d.cli = current
	d.startHost(current)
	d.enroll("--service checkout", "checkout")
	releasedSDK, currentSDK := d.startApp(released, "old-cache", stable, canary), d.startApp(current, "new-cache")
	d.dona("rollout weights checkout v1=100")
	d.dona("segment set checkout pro --match", "plan = pro")
	d.dona("flag set checkout and --match", "country in CH and plan in pro -> v2")
	d.dona("flag set checkout gated --percent 50 --variant v2 --require segment(pro) --match", "country in CH -> v2")
	d.dona("flag set checkout label --type string --default v1 --value v2 --percent 100")
	d.dona("flag set checkout split --percent 100 --variant v2 --match", "country exists and 100% -> v1", "--match", "not country in CH -> split v1=3,v2=1")
	supported, releasedSplit := true, 25.0
	if released.name == "0.1.0" { // skips extended flags
		supported, releasedSplit = false, 0
	}
	check := func() {
		t.Helper()
		old, now := releasedSDK.awaitSplit(releasedSplit), currentSDK.awaitSplit(25)
		if old.Swiss != stable || now.Swiss != stable {
			t.Errorf("a Swiss request goes to %s with the released SDK and to %s with the current one", old.Swiss, now.Swiss)
		}
		if supported && !sameRouting(old, now) {
			t.Error("the released and the current SDK route units differently")
		}
	}
	check()

	// The released CLI edits a flag without losing the fields that it does not know.
	want := d.status().GetConfig().GetFlags()
	want[1].RolloutPercent = 100
	unchanged := func() {
		t.Helper()
		got := d.status().GetConfig().GetFlags()
		if !slices.EqualFunc(got, want, func(a, b *donav1.FlagRule) bool { a.Version = b.Version; return proto.Equal(a, b) }) {
			t.Errorf("flags:\n%v\nwant:\n%v", got, want)
		}
		check()
	}
	d.cli = released
	d.dona("flag set checkout gated --percent 100")
	for _, flag := range []string{"label", "split"} {
		d.dona("flag set checkout --disabled", flag)
		d.dona("flag set checkout --disabled=false", flag)
	}
	d.cli = current
	unchanged()

	// A released host on the same store serves the flags whole. It edits them only if it
	// supports them.
	d.stopHost()
	d.startHost(released)
	for _, cli := range []version{released, current} {
		_, err := d.Run(cli.program("dona"), "--timeout=1m", "flag", "set", "checkout", "gated", "--percent=99")
		if supported {
			must(t, err)
			want[1].RolloutPercent = 99
		} else if err == nil || !strings.Contains(err.Error(), "hash_version") {
			t.Errorf("%s, editing through the released host: %v", cli.name, err)
		}
	}
	currentSDK = d.startApp(current, "empty-cache")
	unchanged()

	// Without extended rules, the flag applies to every released SDK.
	d.stopHost()
	d.startHost(current)
	d.cli = released
	d.dona("flag set checkout split --no-match")
	releasedSDK.awaitSplit(100)
}
