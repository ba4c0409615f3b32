//go:build linux

package shell

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Settle runs an idempotent script with systest.Settle.
func (s *Sandbox) Settle(script string) {
	s.Helper()
	systest.Settle(s, func() error {
		if out, err := s.Command(script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", script, err, out)
		}
		return nil
	})
}

// AwaitPID waits until a file contains a process ID.
func (s *Sandbox) AwaitPID(file string) (pid int) {
	systest.Until(s, file, func() bool {
		pid, _ = strconv.Atoi(strings.TrimSpace(s.Read(file)))
		return pid > 1
	})
	return pid
}

// ExpectFailure runs a script that must fail and print text.
func (s *Sandbox) ExpectFailure(script, text string) {
	s.Helper()
	if out, err := s.Command(script).CombinedOutput(); err == nil || !strings.Contains(string(out), text) {
		s.Fatalf("%s: %v, want a failure with %q:\n%s", script, err, text, out)
	}
}
