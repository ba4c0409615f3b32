package lock

import "strings"

// elfMachines maps e_machine, as stored in a little-endian file, to GOARCH.
var elfMachines = map[string]string{"\x3e\x00": "amd64", "\xb7\x00": "arm64", "\x03\x00": "386", "\x28\x00": "arm", "\xf3\x00": "riscv64", "\x15\x00": "ppc64le"}

// PlatformOf returns the <os>_<arch> of a program from its first 20 bytes. It returns ""
// for a script, a universal binary or an unknown architecture.
func PlatformOf(header []byte) string {
	switch h := string(header); {
	case len(h) >= 20 && strings.HasPrefix(h, "\x7fELF") && elfMachines[h[18:20]] != "":
		return "linux_" + elfMachines[h[18:20]]
	case strings.HasPrefix(h, "\xcf\xfa\xed\xfe\x07\x00\x00\x01"):
		return "darwin_amd64"
	case strings.HasPrefix(h, "\xcf\xfa\xed\xfe\x0c\x00\x00\x01"):
		return "darwin_arm64"
	}
	return ""
}
