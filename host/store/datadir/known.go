package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

const knownName = "store.id"

// Embedded is the [Known].Store of the embedded store.
const Embedded = "the embedded store"

// Known identifies the store that a data directory was last used with. It is kept outside the
// store, so that a host notices when that is missing or replaced. It is zero for a new directory.
type Known struct {
	Store      string `json:"store"` // Embedded, or a description of a Redis store
	ID         string `json:"id"`
	Generation uint64 `json:"generation"`
	Revision   uint64 `json:"revision"` // the store has reached at least this one

	Outdated string `json:"outdated,omitempty"` // why the whole directory is known to be an older copy
}

// Recall reads what dir, which the caller has locked, knows about its store. A file that cannot
// be read yields a Known that matches no store.
func Recall(dir string) Known {
	name := filepath.Join(dir, knownName)
	text, err := textfile.ReadRaw(name)
	if errors.Is(err, fs.ErrNotExist) {
		return Known{}
	}
	var k Known
	if err == nil {
		err = json.Unmarshal(text, &k)
	}
	const maxNumber = 1 << 52 // leaves room to add to it, also in Redis scripts
	if err != nil || k.Store == "" || max(k.Revision, k.Generation) >= maxNumber {
		return Known{Store: fmt.Sprintf("an unknown store (%s is unreadable)", name)}
	}
	return k
}

// Remember replaces what dir, which the caller has locked, knows about its store.
func Remember(dir string, k Known) error {
	text, err := json.Marshal(k)
	if err != nil {
		return err
	}
	name := filepath.Join(dir, knownName)
	if err := os.Remove(name + ".new"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := OpenOwned(name + ".new") // a restore may run as root
	if err != nil {
		return err
	}
	_, err = f.Write(append(text, '\n'))
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
