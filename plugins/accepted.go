package plugins

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"sync"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/plugins/lock"
)

const platform = runtime.GOOS + "_" + runtime.GOARCH

// A versionedCatalog can also find a version that is no longer pinned.
type versionedCatalog interface {
	FindVersion(id ID, version, digest string) (File, error)
}

// acceptedPins records, for each plugin, the last pin that was switched in or, before any
// start, the first that was seen. It is stored in Options.StateFile as a lock file.
type acceptedPins struct {
	path string
	log  hclog.Logger

	mu   sync.Mutex
	pins *lock.Lock
}

func loadAcceptedPins(path string, log hclog.Logger) *acceptedPins {
	a := &acceptedPins{path: path, log: log, pins: new(lock.Lock)}
	text, err := os.ReadFile(path)
	if err == nil {
		var pins *lock.Lock
		if pins, err = lock.Parse(path, text); err == nil {
			a.pins = pins
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the accepted plugin versions; starting without a fallback", "error", err)
	}
	return a
}

func (a *acceptedPins) get(id ID) (version, digest string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if e, ok := a.pins.Entry(id.Name); ok && e.Kind == string(id.Kind) {
		return e.Version, e.Platforms[platform]
	}
	return "", ""
}

// set records a file, or deletes the record if the file is not pinned.
func (a *acceptedPins) set(id ID, file File) {
	if version, digest := a.get(id); version == file.Version && (version == "" || digest == file.Digest) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.pins = a.pins.Without(id.Name); file.Version != "" {
		a.pins = a.pins.With(lock.Entry{Name: id.Name, Version: file.Version, Kind: string(id.Kind), Platforms: map[string]string{platform: file.Digest}})
	}
	if a.path == "" {
		return
	}
	if err := lock.Write(a.path, a.pins); err != nil {
		a.log.Warn("cannot save the accepted plugin versions; a restart will have no fallback", "error", err)
	}
}
