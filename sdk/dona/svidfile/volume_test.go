//go:build unix

package svidfile_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// TestSecretVolume uses the kubelet's layout: a sticky, world-writable directory of
// links through ..data, which an update swaps.
func TestSecretVolume(t *testing.T) {
	ca, dir := svidtest.NewCA(t, "example.org"), t.TempDir()
	fatal(t, os.Chmod(dir, 0o777|os.ModeSticky))
	update := func(version string, mode os.FileMode) {
		ca.Source("/svc/web").Write(t, filepath.Join(dir, version))
		fatal(t, os.Chmod(filepath.Join(dir, version, svidfile.KeyFile), mode))
		fatal(t, os.Symlink(version, filepath.Join(dir, "..data_tmp")))
		fatal(t, os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")))
	}
	update("..1", 0o440)
	for _, name := range []string{svidfile.CertFile, svidfile.KeyFile, svidfile.BundleFile} {
		fatal(t, os.Symlink("..data/"+name, filepath.Join(dir, name)))
	}
	reloaded := make(chan struct{}, 1)
	source, err := svidfile.Open(dir, svidfile.Options{Every: time.Millisecond, Replaced: func() { reloaded <- struct{}{} }})
	fatal(t, err)
	update("..2", 0o640)
	select {
	case <-reloaded:
	case <-time.After(time.Minute):
		t.Error("the update was not loaded")
	}
	fatal(t, source.Close())

	update("..3", 0o660)
	if _, err := svidfile.Open(dir, svidfile.Options{}); err == nil || !strings.Contains(err.Error(), "writable by group") {
		t.Errorf("a group-writable key: %v", err)
	}
}
