// Package proctree reads the processes of a Linux machine from /proc. Elsewhere, it finds none. Package
// localport identifies an application's users with it, and package childproc a command's processes.
package proctree

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// maxAncestors ends a walk that reused PIDs have turned into a loop.
const maxAncestors = 100

// A Process is an entry of /proc. The zero value is one that has ended.
type Process struct {
	PID, Parent, Group int
	UID                int // the owner of its new sockets
}

// All yields those that are visible.
func All(yield func(Process) bool) {
	entries, _ := os.ReadDir("/proc") // without it, no child is known
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && !yield(Read(pid)) {
			return
		}
	}
}

// Read returns the zero value for a process that has ended.
func Read(pid int) Process {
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
		return Process{}
	}
	const fileSystemUID = 3
	return Process{PID: pid, Parent: number("PPid", 0), Group: number("NSpgid", 0), UID: number("Uid", fileSystemUID)}
}

// DescendsFrom also recognizes a process whose parent has ended, if it is still in the group of a
// child of the ancestor.
func (p Process) DescendsFrom(ancestor int) bool {
	for range maxAncestors {
		if p.PID == 0 {
			return false
		}
		if p.Parent == ancestor || Read(p.Group).Parent == ancestor {
			return true
		}
		p = Read(p.Parent)
	}
	return false
}

// HasSocket reports whether the process has a socket open.
func (p Process) HasSocket(inode uint32) bool {
	dir, want := fmt.Sprintf("/proc/%d/fd/", p.PID), fmt.Sprintf("socket:[%d]", inode)
	files, _ := os.ReadDir(dir) // another user's are hidden
	return slices.ContainsFunc(files, func(file os.DirEntry) bool {
		target, err := os.Readlink(dir + file.Name())
		return err == nil && target == want
	})
}
