package localport

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// maxAncestors ends a walk that reused PIDs have turned into a loop.
const maxAncestors = 100

// A process is an entry of /proc. The zero value is one that has ended.
type process struct {
	pid, parent, group int
	uid                int // the owner of its new sockets
}

// processes yields those that are visible.
func processes(yield func(process) bool) {
	entries, _ := os.ReadDir("/proc") // without it, no child is known
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && !yield(readProcess(pid)) {
			return
		}
	}
}

func readProcess(pid int) process {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // missing if it has ended
	status := string(data)
	// The kernel escapes newlines in a process's name, so the name cannot imitate a field.
	number := func(name string, column int) int {
		_, rest, _ := strings.Cut(status, "\n"+name+":")
		line, _, _ := strings.Cut(rest, "\n")
		columns := strings.Fields(line)
		if column >= len(columns) {
			return 0
		}
		n, _ := strconv.Atoi(columns[column])
		return n
	}
	if status == "" || strings.Contains(status, "\nState:\tZ") && number("Threads", 0) == 1 {
		return process{}
	}
	const fileSystemUID = 3
	return process{pid: pid, parent: number("PPid", 0), group: number("NSpgid", 0), uid: number("Uid", fileSystemUID)}
}

// descendsFrom also recognizes a process whose parent has ended, if it is still in the group of a
// child of the ancestor.
func (p process) descendsFrom(ancestor int) bool {
	for range maxAncestors {
		if p.pid == 0 {
			return false
		}
		if p.parent == ancestor || readProcess(p.group).parent == ancestor {
			return true
		}
		p = readProcess(p.parent)
	}
	return false
}

func (p process) hasSocket(inode uint32) bool {
	dir, want := fmt.Sprintf("/proc/%d/fd/", p.pid), fmt.Sprintf("socket:[%d]", inode)
	files, _ := os.ReadDir(dir) // another user's are hidden
	return slices.ContainsFunc(files, func(file os.DirEntry) bool {
		target, err := os.Readlink(dir + file.Name())
		return err == nil && target == want
	})
}
