package audit_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
)

func (h *archiveHost) finds(budget time.Duration, problems, warnings int) audit.Findings {
	h.t.Helper()
	f, err := h.Archive.Check(h.t.Context(), budget)
	if err != nil || len(f.Problems) != problems || len(f.Warnings) != warnings {
		h.t.Fatalf("host %s: %+v, %v; want %d problems and %d warnings", h.id, f, err, problems, warnings)
	}
	return f
}

func TestCheckReportsAndRepairsSegments(t *testing.T) {
	shared := attester(t)
	a, b := newArchiveHost(t, shared, "a", audit.RetainOptions{}), newArchiveHost(t, shared, "b", audit.RetainOptions{})
	for range 4 {
		fill(t, shared, "web", 11)
		a.prune(0, false)
	}
	b.finds(0, 4, 0)
	b.peer = a
	b.finds(time.Hour, 0, 0)
	noError(t, os.Truncate(a.files()[0], 30))
	noError(t, os.Remove(a.files()[2]))
	a.finds(0, 1, 1)
	a.finds(time.Hour, 2, 0)
	a.finds(0, 2, 1) // the corrupt file is remembered
	for warnings, st := range []store.Store{shared.Store, nil} {
		f, err := audit.CheckFiles(t.Context(), st, audit.ArchiveFiles(a.dir), func(name string) (io.ReadCloser, error) { return os.DirFS(a.dir).Open(name) })
		if err != nil || len(f.Problems) != 2-warnings || len(f.Warnings) != warnings {
			t.Errorf("offline, with a store: %v: %+v, %v", st != nil, f, err)
		}
	}
	a.peer = b
	a.finds(time.Hour, 0, 1) // the corrupt file is set aside

	lost := newArchiveHost(t, attester(t), "restored", audit.RetainOptions{})
	noError(t, os.CopyFS(lost.dir, os.DirFS(b.dir)))
	if f := lost.finds(time.Hour, 0, 1); !strings.Contains(f.Warnings[0], "segments/web/1-10.ndjson.gz and 3 more") {
		t.Error(f.Warnings)
	}
}

func TestCorruptSegmentRaisesAnAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared, outcomes := attester(t), make(chan error, 1000)
		h := newArchiveHost(t, shared, "a", audit.RetainOptions{Alarm: func(_ string, err error) { outcomes <- err }})
		latest := func() (err error) {
			time.Sleep(time.Minute)
			for len(outcomes) > 0 {
				err = <-outcomes
			}
			return err
		}
		fill(t, shared, "web", 5)
		h.prune(0, false)
		intact, err := os.ReadFile(h.files()[0])
		noError(t, err)
		noError(t, os.Truncate(h.files()[0], 30))
		go h.Archive.RunSync(t.Context())
		if latest() == nil {
			t.Error("no alarm")
		}
		noError(t, os.WriteFile(h.files()[0], intact, 0o600))
		noError(t, latest())
	})
}

func TestDeletionNeedsNoRoomForSegments(t *testing.T) {
	shared := attester(t)
	h := newArchiveHost(t, shared, "a", audit.RetainOptions{})
	noError(t, os.Symlink("nowhere", filepath.Join(h.dir, "segments"))) // empty and unwritable
	for _, chain := range []string{audit.HostChain, "web"} {
		fill(t, shared, chain, 10)
		if p, err := h.Archive.Prune(t.Context(), admin, chain, 0, false); err == nil || p.Archived != 0 {
			t.Fatalf("archiving %s: %+v, %v", chain, p, err)
		}
		if p, err := h.Archive.Prune(t.Context(), admin, chain, 0, true); err != nil || p.Deleted != 9 {
			t.Fatalf("deleting %s: %+v, %v", chain, p, err)
		}
		_, err := check(shared.Store, shared.Log, chain)
		noError(t, err)
	}
	h.covers(audit.Question{}, 10, "deleted")
	h.finds(time.Hour, 0, 0)
}

func TestPinDefersDeletion(t *testing.T) {
	shared := attester(t)
	h := newArchiveHost(t, shared, "a", audit.RetainOptions{})
	fill(t, shared, "web", 5)
	release := h.Archive.Pin()
	h.prune(0, true)
	pinned := h.files()
	release()
	noError(t, h.Archive.Sync(t.Context()))
	if len(pinned) != 1 || len(h.files()) != 0 {
		t.Errorf("pinned: %v, released: %v", pinned, h.files())
	}
}
