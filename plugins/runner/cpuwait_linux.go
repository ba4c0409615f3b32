package runner

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// cpuWait returns the longest time that one thread of a process has been runnable without running,
// or 0 if the kernel does not report it.
func cpuWait(pid int) time.Duration {
	var longest time.Duration
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // the pattern is valid
	for _, path := range threads {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // the thread has exited
		}
		var ran, waited time.Duration
		if _, err := fmt.Sscan(string(text), &ran, &waited); err == nil {
			longest = max(longest, waited)
		}
	}
	return longest
}
