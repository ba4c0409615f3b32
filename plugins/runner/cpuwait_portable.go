//go:build !linux

package runner

import "time"

// cpuWait returns 0, because only Linux reports how long a process has waited for a CPU.
func cpuWait(int) time.Duration { return 0 }
