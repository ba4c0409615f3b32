package redistest

import (
	"os"
	"syscall"

	"github.com/dodona-project/dodona/internal/process/childproc"
)

// processAttributes gives a server its own process group, and kills it when the test process exits.
func processAttributes() *syscall.SysProcAttr { return childproc.Attributes() }

func killGroup(p *os.Process) { childproc.SignalGroup(p.Pid, syscall.SIGKILL) }
