package filetree

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"time"
)

// Versions are installed only on Linux.
type output struct{ io.Writer }

func createOutput(*os.File, string, fs.FileMode) (output, error) {
	return output{}, errors.ErrUnsupported
}

func (output) finish(time.Time) error { return errors.ErrUnsupported }
