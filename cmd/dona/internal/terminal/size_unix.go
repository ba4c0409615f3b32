//go:build unix

package terminal

import (
	"os"

	"golang.org/x/term"
)

// querySize returns the size of a terminal, or false if f is not one.
func querySize(f *os.File) (size, bool) {
	columns, rows, err := term.GetSize(int(f.Fd()))
	return size{max(columns, 0), max(rows, 0)}, err == nil
}
