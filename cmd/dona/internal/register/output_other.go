//go:build !linux

package register

import (
	"io"
	"os"
)

func openChannel(io.Writer) (r, w *os.File, err error) { return os.Pipe() }
