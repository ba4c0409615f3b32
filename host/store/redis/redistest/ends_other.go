//go:build !linux

package redistest

import (
	"os"
	"syscall"
)

// processAttributes leaves a server in the test's process group, so that an interrupt
// reaches it. A test that is killed leaves its servers running.
func processAttributes() *syscall.SysProcAttr { return nil }

// killGroup kills only the server. Its children exit when they finish their work.
func killGroup(p *os.Process) { _ = p.Kill() }
