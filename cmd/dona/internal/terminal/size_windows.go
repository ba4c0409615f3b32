package terminal

import (
	"os"

	"golang.org/x/sys/windows"
	"golang.org/x/term"
)

// querySize returns the size of a console and enables its escape sequences. It returns false if f
// is not a console that supports them.
func querySize(f *os.File) (size, bool) {
	handle := windows.Handle(f.Fd())
	var mode uint32
	if windows.GetConsoleMode(handle, &mode) != nil {
		return size{}, false
	}
	if windows.SetConsoleMode(handle, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) != nil {
		return size{}, false
	}
	columns, rows, _ := term.GetSize(int(handle)) // 0 if unknown
	return size{columns, rows}, true
}
