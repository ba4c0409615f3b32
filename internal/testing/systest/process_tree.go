package systest

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/spawn"
)

// allPIDs lists the machine's processes. It finds none without /proc.
func allPIDs() (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

func childrenByParent() map[int][]int {
	children := map[int][]int{}
	for _, pid := range allPIDs() {
		if parent := spawn.ParentOf(pid); parent != 0 {
			children[parent] = append(children[parent], pid)
		}
	}
	return children
}

func descendants(root int) []int {
	children := childrenByParent()
	all := children[root]
	for i := 0; i < len(all); i++ {
		all = append(all, children[all[i]]...)
	}
	return all
}

// awaitGroup waits for the members of a process group that has been killed.
func awaitGroup(group int) {
	for _, pid := range allPIDs() {
		awaitDeath(pid, func() bool { got, err := syscall.Getpgid(pid); return err == nil && got == group })
	}
}

// awaitDeath waits for a killed process, as long as its ID has not been reused.
func awaitDeath(pid int, same func() bool) {
	for deadline := time.Now().Add(Patience); same() && spawn.Alive(pid) && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
}

// PeakMemory returns the largest resident size of a process, in bytes. It requires Linux.
func PeakMemory(t testing.TB, pid int) int64 {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	Must(t, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kib int64
	_, err = fmt.Sscan(rest, &kib)
	Must(t, err)
	return kib << 10
}
