package svidfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlySettledAndUnchangedFilesAreSkipped(t *testing.T) {
	at := places{t.TempDir(), [3]string{CertFile, KeyFile, BundleFile}}
	write := func(name string, modified time.Time) {
		path := filepath.Join(at.dir, name)
		if err := errors.Join(os.WriteFile(path, []byte("pem"), 0o600), os.Chtimes(path, modified, modified)); err != nil {
			t.Fatal(err)
		}
	}
	var s stamps
	expectReads := func(when string, polls, want int) {
		t.Helper()
		reads := 0
		for range polls {
			if !s.unchanged(at) {
				reads++
			}
		}
		if reads != want {
			t.Errorf("%s, %d of %d polls read the files, want %d", when, reads, polls, want)
		}
	}
	expectReads("without files", 3, 3)
	for _, name := range at.names {
		write(name, time.Now().Add(-time.Hour))
	}
	expectReads("with old files", maxSkips+3, 2)
	write(KeyFile, time.Now().Add(-time.Minute))
	expectReads("after a change", 3, 1)
	write(KeyFile, time.Now().Add(time.Hour))
	expectReads("with a file that may still change", 3, 3)
}
