package embedded

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/host/store"
)

// earlierStore writes a store of format 1.
func earlierStore(t *testing.T, lines int) (dir string) {
	dir = filepath.Join(t.TempDir(), "data")
	s := reopen(t, dir)
	s.file.format = 1
	noError(t, appendLines(t, s, lines))
	noError(t, s.Close())
	return dir
}

func wantFormat(t *testing.T, path string, want uint32) {
	t.Helper()
	noError(t, ReadFile(path, func(s store.Store) error {
		if got := s.Info().Format; got != want {
			t.Errorf("%s has format %d, want %d", filepath.Base(path), got, want)
		}
		return nil
	}))
}

func TestOpenRaisesTheFormatAfterACopy(t *testing.T) {
	for _, lines := range []int{3, minCheckpointEntries} { // without and with a checkpoint
		dir := earlierStore(t, lines)
		data, saved := filepath.Join(dir, dataName), filepath.Join(dir, "store.db.format-1")
		wantFormat(t, data, 1)

		s := reopen(t, dir)
		noError(t, appendLines(t, s, 1))
		noError(t, s.Close())
		noError(t, reopen(t, dir).Close()) // must not replace the copy
		wantFormat(t, data, store.Format)
		wantFormat(t, saved, 1)

		backup, err := os.ReadFile(saved)
		noError(t, err)
		noError(t, os.Remove(data))
		_, err = RestoreBackup(dir, bytes.NewReader(backup))
		noError(t, err)
		_, _, err = Compact(dir)
		noError(t, err)
		wantFormat(t, data, 1)
		wantLines(t, reopen(t, dir), lines)
	}
}

func TestASecondUpgradeKeepsTheFirstCopy(t *testing.T) {
	dir := earlierStore(t, 3)
	noError(t, reopen(t, dir).Close())
	first, err := os.ReadFile(filepath.Join(dir, "store.db.format-1"))
	noError(t, err)
	noError(t, os.Rename(filepath.Join(earlierStore(t, 0), dataName), filepath.Join(dir, dataName)))
	noError(t, reopen(t, dir).Close())

	aside, _ := filepath.Glob(filepath.Join(dir, "store.db.format-1.aside-*"))
	if len(aside) != 1 {
		t.Fatalf("the earlier copies are %v", aside)
	}
	if kept, err := os.ReadFile(aside[0]); err != nil || !bytes.Equal(kept, first) {
		t.Errorf("the first copy has changed: %v", err)
	}
}

func TestTheFormatStaysWithoutACopy(t *testing.T) {
	dir := earlierStore(t, 3)
	obstacle := filepath.Join(dir, "store.db.format-1")
	noError(t, os.Mkdir(obstacle, 0o700))
	if _, err := Open(dir, Options{}); !errors.Is(err, store.ErrRefused) {
		t.Fatalf("got %v, want a refusal", err)
	}
	wantFormat(t, filepath.Join(dir, dataName), 1)
	if _, err := os.Stat(filepath.Join(dir, freshName)); err == nil {
		t.Error("the partial copy remains")
	}
	noError(t, os.Remove(obstacle))
	wantLines(t, reopen(t, dir), 3)
}
