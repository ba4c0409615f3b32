// Package buildinfo reports the version of the running program.
package buildinfo

import (
	"cmp"
	"runtime/debug"
	"strings"
)

// version is set by make dist with the linker's -X flag.
var version string

// Version returns the program's version, or "(devel)" if the build recorded none.
func Version() string { return VersionOr("(devel)") }

// VersionOr returns the release version, the module version that the go command
// recorded, or fallback, in that order. A program that embeds Dodona in another module
// gets fallback.
func VersionOr(fallback string) string {
	info, ok := debug.ReadBuildInfo()
	if ok && strings.HasPrefix(info.Main.Path, "github.com/dodona-project/dodona") && strings.HasPrefix(info.Main.Version, "v") {
		fallback = info.Main.Version
	}
	return cmp.Or(version, fallback)
}
