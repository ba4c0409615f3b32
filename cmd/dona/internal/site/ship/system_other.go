//go:build !linux

package ship

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
)

// ForwardedSignals are the signals that dona exec passes on to its command.
var ForwardedSignals = []os.Signal{os.Interrupt}

// Open fails without systemd, so these are never called.

func openLocked(string, int) (*os.File, error)     { return nil, errors.ErrUnsupported }
func freeSpace(*os.File) (int64, error)            { return 0, errors.ErrUnsupported }
func flush(*os.File) error                         { return errors.ErrUnsupported }
func openShared(string) (*os.File, error)          { return nil, errors.ErrUnsupported }
func canWrite(fs.FileInfo, container.Owner) bool   { return false }
func hasTerminal() bool                            { return false }
func signalProcess(int, syscall.Signal, bool) bool { return false }
func (*launch) start() (int, func() int, error)    { return 0, nil, errors.ErrUnsupported }
