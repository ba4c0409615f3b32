//go:build unix

package callcmd

import (
	"io"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/term"
)

// A groupWitness tells a signal for the whole process group, such as Ctrl-C, from one for dona alone.
// The command already has the former, and many programs skip their cleanup at a second signal.
// Go does not reveal a signal's sender, so the witness is a cat in the group, which such a signal kills.
type groupWitness struct {
	cat *exec.Cmd // nil if it could not start, as in an image without a shell
	in  io.WriteCloser
	out io.Reader
}

func (g *groupWitness) start() {
	cat := exec.Command("/bin/sh", "-c", "ulimit -c 0; exec cat")
	in, inErr := cat.StdinPipe()
	out, outErr := cat.StdoutPipe()
	if inErr == nil && outErr == nil && cat.Start() == nil {
		g.cat, g.in, g.out = cat, in, out
	}
}

// received reports whether the group got a signal that dona has just received.
func (g *groupWitness) received(s os.Signal) bool {
	if g.cat == nil {
		fromKeyboard := s == syscall.SIGINT || s == syscall.SIGQUIT
		return fromKeyboard && term.IsTerminal(syscall.Stdin)
	}
	echo := []byte{'\n'}
	_, _ = g.in.Write(echo) // if it fails, so does the read
	if _, err := g.out.Read(echo); err == nil {
		return false
	}
	_ = g.cat.Wait() // the result is in ProcessState
	status := g.cat.ProcessState.Sys().(syscall.WaitStatus)
	g.cat = nil
	g.start()
	return status.Signaled() && status.Signal() == s
}

func (g *groupWitness) stop() {
	if g.cat != nil {
		_ = g.cat.Process.Kill() // it may have exited
		_ = g.cat.Wait()
	}
}
