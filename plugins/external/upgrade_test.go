//go:build linux

package external_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
)

var upID = analysisID("analysis-up")

// upgradeHost is a host that keeps its accepted pins across restarts.
type upgradeHost struct {
	*host
	state string
	mode  atomic.Value // of the configuration in use; "?" makes the listing fail
}

func startUpgradeHost(t *testing.T) *upgradeHost {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	u := &upgradeHost{host: &host{t: t, dir: t.TempDir()}, state: filepath.Join(t.TempDir(), "accepted")}
	u.mode.Store("old")
	u.release("1.0.0", "reject=new")
	u.restart()
	return u
}

func uses(mode string) []plugins.Instance {
	return []plugins.Instance{{ID: "policy of service shop", Config: &structpb.Struct{Fields: map[string]*structpb.Value{"mode": structpb.NewStringValue(mode)}}}}
}

func (u *upgradeHost) restart() {
	if u.Host != nil {
		u.Stop(u.t.Context())
	}
	u.host = newHostOver(u.t, u.dir, nil, openPinned(u.t, u.dir), func(o *plugins.Options) {
		o.StateFile, o.Limits.QuarantineFor = u.state, time.Second
		o.InUse = func(context.Context, plugins.ID) ([]plugins.Instance, error) {
			if mode := u.mode.Load().(string); mode != "?" {
				return uses(mode), nil
			}
			return nil, errors.New("the store is down")
		}
	})
}

func (u *upgradeHost) release(version, deed string) {
	stamp(u.t, place(u.t, u.dir, upID.Name, version), upID.Name, version, deed)
	pin(u.t, u.dir, upID.Name, version)
}

// expect waits until the plugin reports answer and the alarms contain alarm, or are empty.
func (u *upgradeHost) expect(answer, alarm string) {
	u.t.Helper()
	until(u.t, answer+" with the alarm "+alarm, func() bool {
		alarms := strings.Join(u.Alarms(), "\n")
		return u.Available(upID) == nil && strings.Contains(alarms, alarm) && (alarms == "") == (alarm == "") && u.version(upID.Name) == answer
	})
}

func TestBadUpgradeKeepsThePreviousVersion(t *testing.T) {
	for deed, cause := range map[string]string{"crash": "broken at startup", "reject=old": "rejects the policy of service shop: mode old is not supported"} {
		t.Run(deed, func(t *testing.T) {
			u := startUpgradeHost(t)
			u.expect("1.0.0", "")
			u.release("2.0.0", deed)
			u.expect("1.0.0", cause)
			u.expect("1.0.0", "runs version 1.0.0 instead of the pinned 2.0.0")

			pid := u.status(upID.Kind, upID.Name).Pid
			must(t, syscall.Kill(int(pid), syscall.SIGKILL))
			until(t, "a restart", func() bool { now := u.status(upID.Kind, upID.Name).Pid; return now != pid && now != 0 })
			u.expect("1.0.0", cause)
			u.restart()
			u.expect("1.0.0", cause)

			_, err := u.Reconfigure(map[plugins.ID]plugins.PluginConfig{upID: {Env: map[string]string{"TOKEN_ID": "+b"}}})
			must(t, err)
			if err := u.Reload(t.Context(), upID.Kind, upID.Name); err == nil || !strings.Contains(err.Error(), cause) {
				t.Errorf("reload: %v", err)
			}
			u.expect("1.0.0+b", cause) // a new secret reaches the previous version
			pin(t, u.dir, upID.Name, "1.0.0")
			u.expect("1.0.0+b", "")
		})
	}
}

func TestUpgradeOfAnUnusedPlugin(t *testing.T) {
	u := startUpgradeHost(t)
	until(t, "the first pin to be recorded", func() bool { _, err := os.Stat(u.state); return err == nil })
	if s := u.status(upID.Kind, upID.Name); s.Starts != 0 {
		t.Errorf("an unused plugin was started: %v", s)
	}
	u.release("2.0.0", "crash")
	until(t, "an alarm before the first use", func() bool { return len(u.Alarms()) > 0 })
	u.expect("1.0.0", "broken at startup")

	// A removed version does not start again.
	u.Stop(t.Context())
	d := openPinned(t, u.dir)
	if err := d.RemoveVersion(t.Context(), upID.Name, "2.0.0"); err == nil || !strings.Contains(err.Error(), "is pinned") {
		t.Errorf("removing the pinned version: %v", err)
	}
	must(t, d.RemoveVersion(t.Context(), upID.Name, "1.0.0"))
	install(t, u.dir, upID.Name, "1.5.0") // never pinned
	u.restart()
	if err := u.Await(t.Context(), upID.Kind, upID.Name); err == nil || !strings.Contains(strings.Join(u.Alarms(), ""), "broken at startup") {
		t.Errorf("%v, alarms %q", err, u.Alarms())
	}
}

func TestUpgradeWaitsForItsConfigurations(t *testing.T) {
	u := startUpgradeHost(t)
	u.expect("1.0.0", "")
	u.Stop(t.Context())
	u.release("2.0.0", "reject=old,new")
	u.mode.Store("?")
	u.restart()
	u.expect("1.0.0", "the store is down")
	u.mode.Store("old")
	u.expect("1.0.0", "mode old")
	u.mode.Store("new") // which 1.0.0 rejects too
	u.expect("2.0.0", "")
}

func TestManagedDirectory(t *testing.T) {
	local, cluster := t.TempDir(), t.TempDir()
	d, err := external.Open(external.Options{Dir: local, Managed: openPinned(t, cluster)})
	must(t, err)
	h := newHostOver(t, local, nil, d)
	stamp(t, place(t, cluster, upID.Name, "1.0.0"), upID.Name, "1.0.0", "reject=new")
	pin(t, cluster, upID.Name, "1.0.0")
	for mode, accepted := range map[string]bool{"old": true, "new": false} {
		file, err := d.Find(upID)
		must(t, err)
		if err := h.Try(t.Context(), upID, file, uses(mode)); (err == nil) != accepted {
			t.Errorf("trying mode %s: %v", mode, err)
		}
	}
	for _, step := range []struct{ dir, version, want string }{{cluster, "1.1.0", "1.1.0"}, {local, "0.5.0", "0.5.0"}, {cluster, "1.2.0", "0.5.0"}} {
		install(t, step.dir, upID.Name, step.version)
		pin(t, step.dir, upID.Name, step.version)
		must(t, h.Sync(t.Context(), upID))
		if h.await(upID.Kind, upID.Name); h.version(upID.Name) != step.want {
			t.Errorf("%v: version %s runs", step, h.version(upID.Name))
		}
	}
	for _, dir := range []string{local, cluster} {
		must(t, openPinned(t, dir).Remove(t.Context(), upID.Name, false))
		must(t, h.Sync(t.Context(), upID))
	}
	if err := h.Available(upID); !errors.Is(err, plugins.ErrUnknown) {
		t.Errorf("after the removal: %v", err)
	}
}

// pausedList pauses each poll of a running host between reading the list and returning it.
type pausedList struct {
	*external.Dir
	step chan struct{} // receive once to await the read, and again to let List return
}

func (c pausedList) List(ctx context.Context, run plugins.Run) []plugins.ID {
	ids := c.Dir.List(ctx, run)
	for i := 0; i < 2 && run == nil && ctx.Done() != nil; i++ {
		select {
		case c.step <- struct{}{}:
		case <-ctx.Done():
		}
	}
	return ids
}

func TestStaleListDoesNotRestoreARemovedPlugin(t *testing.T) {
	dir := t.TempDir()
	install(t, dir, upID.Name, "1.0.0")
	pin(t, dir, upID.Name, "1.0.0")
	c := pausedList{openPinned(t, dir), make(chan struct{})}
	h := newHostOver(t, dir, nil, c)
	<-c.step
	must(t, c.Remove(t.Context(), upID.Name, false))
	must(t, h.Sync(t.Context(), upID))
	<-c.step
	<-c.step // the next read: the host is done with the stale list
	if err := h.Available(upID); !errors.Is(err, plugins.ErrUnknown) {
		t.Errorf("after the removal: %v", err)
	}
}

func TestInstallForAnotherPlatform(t *testing.T) {
	d, file := openPinned(t, t.TempDir()), filepath.Join(t.TempDir(), "program")
	must(t, os.WriteFile(file, []byte("\x7fELF"+strings.Repeat("\x00", 14)+"\xf3\x00"), 0o755))
	if _, err := d.Install(t.Context(), plugins.RunAlone, file, false); err == nil || !strings.Contains(err.Error(), "built for linux_riscv64, so specify --as") {
		t.Errorf("without a name: %v", err)
	}
	for range 2 {
		p, err := d.InstallAs(t.Context(), plugins.RunAlone, file, "mine", "1.0.0", false)
		if err != nil || p.Path != filepath.Join(d.Path(), "mine/1.0.0/linux_riscv64/mine") {
			t.Errorf("%+v, %v", p, err)
		}
	}
	pinned, err := d.Pin(t.Context(), plugins.RunAlone, external.PinRequest{Name: "mine", Kind: "probe"})
	if err != nil || pinned[0].Platforms["linux_riscv64"] == "" {
		t.Errorf("%+v, %v", pinned, err)
	}
	stamp(t, file, "probe-mine", "1.0.0", "")
	for _, version := range []string{"1.0.1", "../.."} {
		if _, err := d.InstallAs(t.Context(), plugins.RunAlone, file, "probe-mine", version, false); err == nil {
			t.Errorf("1.0.0 was installed as %s", version)
		}
	}
}
