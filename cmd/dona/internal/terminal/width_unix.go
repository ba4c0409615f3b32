//go:build unix

package terminal

import (
	"os"

	"golang.org/x/term"
)

// width asks the terminal; false = f is none.
func width(f *os.File) (int, bool) {
	columns, _, err := term.GetSize(int(f.Fd()))
	return max(columns, 0), err == nil
}
