// Package dump describes a whole store in a form that the embedded and Redis backends can pass
// to each other.
package dump

import (
	"iter"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// Dump is the contents of a store. It is readable only during the call that receives it.
type Dump struct {
	Format   uint32
	Revision uint64    // of the contents
	Resume   uint64    // above every revision that the source can have issued since
	Clock    time.Time // the store's clock, which must not fall

	Generation uint64
	Adoption   *store.Adoption // that began the generation, or nil

	Records iter.Seq2[string, store.Record]
	Members iter.Seq[store.IndexWrite]
	Entries iter.Seq2[store.Append, error] // of each log, in order

	// ExtractArchive adds the audit archive to the data directory.
	ExtractArchive func() error
}
