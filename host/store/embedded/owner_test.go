package embedded

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
)

func TestRestoreAsRootKeepsTheDirectorysOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const owner = 4711
	source, target := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "data")
	s, err := Open(source, Options{})
	if err != nil {
		t.Fatal(err)
	}
	var backup bytes.Buffer
	chain := filepath.Join(source, "segments", "web")
	err = errors.Join(
		os.MkdirAll(chain, 0o700),
		os.WriteFile(filepath.Join(chain, "1.seg"), []byte("entries"), 0o600),
		s.Backup(&backup),
		s.Close(),
		os.Mkdir(target, 0o700),
		os.Chown(target, owner, owner),
		Restore(target, &backup),
		datadir.MarkRestored(target),
	)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{dataName, "store.lock", "restored", "segments", "segments/web", "segments/web/1.seg"} {
		var stat syscall.Stat_t
		err := syscall.Stat(filepath.Join(target, name), &stat)
		if err != nil || stat.Uid != owner || stat.Gid != owner {
			t.Errorf("%s belongs to %d:%d (%v)", name, stat.Uid, stat.Gid, err)
		}
	}
}

func TestUnreadableStoreIsNotReportedAsCorrupt(t *testing.T) {
	err := damaged(dataName, &fs.PathError{Op: "open", Path: dataName, Err: syscall.EACCES})
	advice := err.Error()
	if !errors.Is(err, store.ErrRefused) || !strings.Contains(advice, "chown") || strings.Contains(advice, "move") {
		t.Errorf("got %v", err)
	}
}
