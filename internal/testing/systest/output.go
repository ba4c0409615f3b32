package systest

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// exitLimit is longer than Patience, because a process can be a whole scenario.
const exitLimit = 10 * time.Minute

// Output returns everything that the process has written, across restarts.
func (p *Process) Output() string {
	p.system.t.Helper()
	Must(p.system.t, p.Log.flush())
	text, err := os.ReadFile(p.Log.file.Name())
	Must(p.system.t, err)
	return string(text)
}

// flush copies the contents of the pipe, unless the log is stalled or closed.
func (l *Log) flush() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.copied:
		return nil
	default:
	}
	l.stopCopying()
	defer l.startCopying()
	fd, err := unix.Open(l.pipe, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	buffer := make([]byte, 64<<10) // the capacity of a pipe
	n, _ := unix.Read(fd, buffer)  // fails if the pipe is empty
	_, err = l.file.WriteString(strings.ReplaceAll(string(buffer[:max(n, 0)]), "\x00", ""))
	return err
}

// WaitForOutput waits until the output contains text. It fails the test as soon
// as the process exits without it.
func (p *Process) WaitForOutput(text string) {
	p.system.t.Helper()
	Until(p.system.t, fmt.Sprintf("%q from %s", text, p.Name), func() bool {
		p.system.t.Helper()
		running, output := p.PID() != 0, p.Output()
		found := strings.Contains(output, text)
		if !found && !running {
			p.system.t.Fatalf("%s exited without writing %q:\n%s", p.Name, text, output)
		}
		return found
	})
}

// Wait waits for the process to exit and returns its exit code, or -1 if a signal
// killed it.
func (p *Process) Wait() (code int) {
	p.system.t.Helper()
	for deadline := time.Now().Add(exitLimit); p.PID() != 0; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			p.system.t.Fatalf("%s is still running after %s", p.Name, exitLimit)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	_, how := p.child.Ended()
	if _, err := fmt.Sscanf(how, "exit status %d", &code); err != nil {
		return -1
	}
	return code
}
