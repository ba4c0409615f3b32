package attestset

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
)

// unfinishedFile has the request until the fetch is complete.
const unfinishedFile = "unfinished.json"

// resumeWithin limits the age of a resumed index. The set has nothing that was recorded after it.
const resumeWithin = 6 * time.Hour

func encodeRequest(request Request) []byte {
	text, _ := json.Marshal(request) // it has only numbers and booleans
	return text
}

// begin replaces the contents of dir with the files of an index.
func begin(dir string, request Request, files map[string][]byte) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, name := range []string{IndexFile, SignatureFile, ChainsDir, MinutesDir} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	// An empty marker matches no request, so a fetch resumes only once all these files exist.
	if err := writeFiles(dir, map[string][]byte{unfinishedFile: nil}); err != nil {
		return err
	}
	if err := writeFiles(dir, files); err != nil {
		return err
	}
	return writeFiles(dir, map[string][]byte{unfinishedFile: encodeRequest(request)})
}

// resumable returns the index of a recent, unfinished fetch of the same request, or nil.
func resumable(dir string, request Request) *attestindex.Index {
	info, err := os.Stat(filepath.Join(dir, unfinishedFile))
	if err != nil || time.Since(info.ModTime()).Abs() > resumeWithin {
		return nil
	}
	saved, err := readFile(dir, unfinishedFile)
	if err != nil || !bytes.Equal(saved, encodeRequest(request)) {
		return nil
	}
	set, err := readIndex(dir)
	if err != nil {
		return nil
	}
	return set.Index
}

// Unfinished reports whether dir has a fetch that did not complete.
func Unfinished(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, unfinishedFile))
	return err == nil
}
