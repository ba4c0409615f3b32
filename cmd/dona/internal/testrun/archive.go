package testrun

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
)

const (
	keptRuns   = 3 * releasetests.MaxRuns
	outputFile = "output.log"
)

// plainPath matches a path that a shell does not interpret.
var plainPath = regexp.MustCompile(`^(?:/[\w./@+-]*|[A-Za-z]:\\[\w.\\~+-]*)$`)

// An Archive keeps the reports and the output of the latest runs. Only this user can read them, because
// their secrets are not masked.
type Archive struct {
	// Places are the possible directories. The first that can be used is.
	Places []string
}

// NewArchive returns the archive of a service, or of another user of this package. It prefers a systemd
// unit's state directory, which outlasts a version that was rolled back.
func NewArchive(name string, getenv func(string) string) Archive {
	var a Archive
	if state, _, _ := strings.Cut(getenv("STATE_DIRECTORY"), ":"); state != "" {
		a.Places = append(a.Places, filepath.Join(state, "test-reports", name))
	}
	cache, _, _ := strings.Cut(getenv("CACHE_DIRECTORY"), ":")
	if cache == "" {
		cache, _ = os.UserCacheDir() // empty without a home directory
	}
	if cache != "" {
		a.Places = append(a.Places, filepath.Join(cache, "dodona-test-reports", name))
	}
	a.Places = append(a.Places, filepath.Join(os.TempDir(), fmt.Sprintf("dodona-test-reports-%d-%s", os.Getuid(), name)))
	return a
}

// A runDir is new for each run, so it has no report of another.
type runDir struct {
	path    string
	created time.Time // by the file system's clock
}

// results is the part that the command writes into.
func (d runDir) results() string { return filepath.Join(d.path, "results") }

// create with shared lets a container's user, who may be anyone, write the results.
func (a Archive) create(version string, shared bool) (runDir, error) {
	var problems []error
	for _, place := range a.Places {
		dir, err := createIn(place, version, shared)
		if err == nil {
			return dir, nil
		}
		problems = append(problems, err)
	}
	return runDir{}, errors.Join(problems...)
}

func createIn(place, version string, shared bool) (d runDir, err error) {
	if !plainPath.MatchString(filepath.Join(place, version)) {
		return d, fmt.Errorf("%q has a character that a shell interprets; set CACHE_DIRECTORY to another directory", place)
	}
	if err := os.MkdirAll(place, 0o700); err != nil {
		return d, err
	}
	// In a shared directory, another user may have prepared a link, or a directory of their own.
	if info, err := os.Lstat(place); err != nil || !info.IsDir() {
		return d, fmt.Errorf("%s is not a directory", place)
	}
	if err := os.Chmod(place, 0o700); err != nil {
		return d, err
	}
	if d.path, err = os.MkdirTemp(place, time.Now().UTC().Format("20060102-150405.000-")+version+"-"); err != nil {
		return d, err
	}
	if err := os.Mkdir(d.results(), 0o700); err != nil {
		return d, err
	}
	info, err := os.Stat(d.results())
	if err != nil {
		return d, err
	}
	d.created = info.ModTime()
	if shared {
		err = os.Chmod(d.results(), 0o777)
	}
	return d, err
}

// finish stores a run's output, and deletes what exceeds the limits.
func (Archive) finish(d runDir, output []byte) error {
	err := os.WriteFile(filepath.Join(d.path, outputFile), output, 0o600)
	if sizeOf(d.results()) > maxReportBytes {
		err = errors.Join(err, os.RemoveAll(d.results()))
	}
	return errors.Join(err, prune(filepath.Dir(d.path)))
}

// sizeOf ignores what it cannot read.
func sizeOf(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // the other entries still count
		}
		if info, err := entry.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}

// prune keeps the newest runs, and those that another process may not have finished.
func prune(place string) error {
	entries, err := os.ReadDir(place) // sorted by their times
	for _, entry := range entries[:max(0, len(entries)-keptRuns)] {
		dir := filepath.Join(place, entry.Name())
		_, unfinished := os.Stat(filepath.Join(dir, outputFile))
		info, statErr := entry.Info()
		isAbandoned := statErr == nil && time.Since(info.ModTime()) > 2*releasetests.RunTimeout
		if unfinished == nil || isAbandoned {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}
	return err
}
