package startup

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

// ReadFile reads a program's file, none when it has no name. One file may serve several
// programs. The error has a line for each thing that is wrong: file:line:col: key: reason.
func ReadFile(name string, fields strict.Fields) error {
	if name == "" {
		return nil
	}
	text, err := strict.Load(name)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return strict.Read(name, text, Shared(fields))
}

// Shared reads a section that other programs also read, and skips their keys.
func Shared(fields strict.Fields) func(strict.Value) {
	return func(v strict.Value) {
		v.Nest(fields).Without(func(key string) bool {
			return fields[key] == nil && config.IsKey(strings.TrimPrefix(v.Path()+"."+key, "."))
		}).Fields(fields)
	}
}

// Path reads the name of a file, which is relative to the folder of the file called name.
func Path(name string, to *string) func(strict.Value) { return config.ReadPath(name, to) }
