package embedded

import (
	"io"
	"os"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/internal/dump"
)

// DumpBackup is RestoreBackup for another backend: it verifies a backup and passes its
// contents to load. It keeps a temporary copy in dir, and leaves any store there unchanged.
func DumpBackup(dir string, r io.Reader, load func(*dump.Dump) error) (BackupInfo, error) {
	return withBackup(dir, r, false, func(_ *os.File, f *file, st *state, extract func() error) error {
		return load(&dump.Dump{
			Format: f.format, Revision: f.head.revision, Resume: f.head.reserved + restoreGap, Clock: time.Unix(0, f.head.clock),
			Generation: f.generation(), Adoption: f.adoption,
			Records: st.records.all, Members: st.members, ExtractArchive: extract,
			Entries: func(yield func(store.Append, error) bool) {
				st.logs.ascend("", func(log string, head logHead) bool { return f.entries(log, head, yield) })
			},
		})
	})
}

func (s *state) members(yield func(store.IndexWrite) bool) {
	for name, x := range s.indexes.all {
		for member, score := range x.scores.all {
			if !yield(store.IndexWrite{Index: name, Member: member, Score: score}) {
				return
			}
		}
	}
}

// entries yields the entries of one log, and reports whether to continue with the next.
func (f *file) entries(log string, head logHead, yield func(store.Append, error) bool) bool {
	const pageSize = 256
	for from := head.trimmed + 1; from <= head.last; from += pageSize {
		page, err := f.readLog(log, from, head.last, pageSize)
		if err != nil {
			yield(store.Append{}, err)
			return false
		}
		for _, e := range page {
			if !yield(store.Append{Log: log, Seq: e.Seq, Payload: e.Payload}, nil) {
				return false
			}
		}
	}
	return true
}
